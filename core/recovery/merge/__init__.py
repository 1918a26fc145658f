"""Merges the keys of another history, after a failover or a restore."""
