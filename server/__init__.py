"""Layer 6: the node's configuration, lifecycle and composition root."""
