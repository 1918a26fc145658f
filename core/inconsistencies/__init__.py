"""Stored records that cannot be used: the reports of them, and their repair."""
