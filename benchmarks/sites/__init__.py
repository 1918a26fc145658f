"""The benchmark of five nodes in three sites."""
