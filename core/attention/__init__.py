"""Finds overdue rotations and revocations, and objects near their expiry. See `plugin/attention.py`."""
