"""Helpers that set up a CoreNode for one feature."""
