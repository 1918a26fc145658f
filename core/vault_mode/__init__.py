"""Vault mode: the one cluster setting under which Holdfast follows Vault where its own defaults differ."""
