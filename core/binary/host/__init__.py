"""Runs binary plugins as child processes, and speaks gRPC to them. The parent package serves their requests."""
