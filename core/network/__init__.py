"""Network rules: IP allowlists for the paths of a namespace."""
