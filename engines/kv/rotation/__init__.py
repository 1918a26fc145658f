"""Rotation of secrets: its state, its endpoints, and the rotators that generate and apply a new value."""
