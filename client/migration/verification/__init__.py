"""Compares an imported cluster with the Vault that wrote the snapshot, through the public APIs of both."""
