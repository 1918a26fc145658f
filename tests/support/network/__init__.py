"""Connections on loopback, and ways to observe and impair them."""
