"""Vault mode: the cluster setting under which stored policies, roles and mounts permit what they do in Vault."""
