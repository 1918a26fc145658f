"""Scheduled snapshots and their storage targets."""
