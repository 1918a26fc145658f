"""The HTTP server of the client ports."""
