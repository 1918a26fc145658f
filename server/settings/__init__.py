"""The scope of each setting of node.yaml, and what follows from it: copies for new nodes, and comparisons."""
