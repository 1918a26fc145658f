"""Judges a failover and a restore by what clients can do, for every mount type. See `tests/simulation/DESIGN.md`."""
