"""The parts of the Raft simulator (tests/simulation/DESIGN.md)."""
