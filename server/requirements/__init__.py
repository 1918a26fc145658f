"""Checks that nodes have the libraries, plugins and HSM keys that the stored objects need."""
