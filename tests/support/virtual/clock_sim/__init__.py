"""A cluster with wrong clocks, beside a twin with correct ones."""
