"""A node's seal: its assembly, its providers and their metrics."""
