"""The benchmark of `holdfast migrate replay`."""
