"""Presents the mounts, policies and network rules behind a namespace's Azure Key Vault API as one vault."""
