"""Managed certificates, which the mount stores with their private keys and renews automatically."""
