"""Vault's binary database plugins as drivers of the engine."""
