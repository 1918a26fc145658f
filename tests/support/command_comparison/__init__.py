"""Runs one corpus with Vault's command against Vault, and with `holdfast-vault` against Holdfast."""
