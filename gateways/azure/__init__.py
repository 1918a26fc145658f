"""Azure Key Vault's HTTP API. Its clients need only a different address."""
