"""A client that uses less CPU than the servers it measures: pre-encoded requests, batched writes, minimal parsing."""
