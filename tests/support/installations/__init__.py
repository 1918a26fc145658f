"""Seeded, random installations of a real Vault, with applications whose traffic can be repeated."""
