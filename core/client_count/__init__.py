"""Vault's client count: the distinct clients of each month, by namespace and auth method. It is off by default."""
