"""The server side of importing a Vault snapshot: the import state, and the paths that change it."""
