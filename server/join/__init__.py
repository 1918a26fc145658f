"""Joining a cluster with a single-use token."""
