"""`holdfast-bench vault-snapshot`: measures the import of a large, generated Vault snapshot."""
