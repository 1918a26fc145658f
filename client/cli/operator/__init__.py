"""`holdfast operator` and its subcommands."""
