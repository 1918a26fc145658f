"""Layer 5: the node's configuration, lifecycle and composition root."""
