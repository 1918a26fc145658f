"""The scenarios, grouped by fault type. Each module defines a `SCENARIOS` list."""
