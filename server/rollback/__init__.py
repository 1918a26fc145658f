"""The rollback to Vault: brings a running Vault or OpenBao up to date from a Holdfast snapshot."""
