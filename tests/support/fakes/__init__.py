"""Fakes of other systems, on loopback. Real servers are in `../servers`."""
