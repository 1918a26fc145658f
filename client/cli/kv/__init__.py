"""`holdfast kv` and its subcommands."""
