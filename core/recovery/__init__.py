"""Recovers what a failover or a restore left behind in another history."""
