"""Clients of a node's APIs, configured to reach only the test's nodes."""
