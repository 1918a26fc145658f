"""Has each node of a new cluster try the external systems and plugins in a snapshot, while Vault still serves."""
