"""Layer 2, the cluster: consensus, the seal and the peer transport. `raft/` holds no keys; `seal/` does."""
