"""Managed keys: HSM keys that an operator registers, and grants to mounts."""
