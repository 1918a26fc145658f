"""`holdfast azure-vault`."""
