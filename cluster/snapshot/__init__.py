"""Operator snapshots: saving the state to a file and restoring it. See DESIGN.md."""
