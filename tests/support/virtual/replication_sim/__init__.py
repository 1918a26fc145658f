"""A seeded simulation of four replicating clusters of real nodes. See tests/simulation/DESIGN.md."""
