"""Fair shares of the resources of a node, and the visibility of their limits."""
