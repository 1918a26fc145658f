"""`holdfast login` and its methods."""
