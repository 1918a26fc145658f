"""`holdfast migrate` and its sources."""
