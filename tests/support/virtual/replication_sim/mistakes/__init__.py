"""The scenario in which the operator makes mistakes (`tests/simulation/DESIGN.md`)."""
