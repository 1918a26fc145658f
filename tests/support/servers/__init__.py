"""Real servers of other projects, started on loopback."""
