"""The agent's API proxy. Local programs use it as they would use Vault, and need no token of their own."""
