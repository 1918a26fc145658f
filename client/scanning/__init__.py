"""Finds hard-coded secrets in files. Does not contact a cluster."""
