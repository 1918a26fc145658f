"""Runs binary plugins as child processes, and speaks gRPC to them. `core/binary` serves their requests."""
