"""Checks that what clients received still works after a failover or a restore. See `tests/simulation/DESIGN.md`."""
