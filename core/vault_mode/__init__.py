"""Vault mode: the one cluster setting under which Holdfast follows Vault where release 0.3.0 behaved differently."""
