"""Comparisons with a real Vault, and migrations from it and back to it."""
