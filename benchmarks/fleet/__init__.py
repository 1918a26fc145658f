"""`holdfast-bench fleet`: many tokens, policies and secrets, over the same HTTP API for every server."""
