"""Migration from another secret store: the sources, the target cluster, and the run that copies and verifies."""
