"""Keeps a client with the addresses of several clusters away from a replaced primary and from drills."""
