"""Auto-unseal providers: additional wraps of the root key, each under a key held outside the cluster."""
