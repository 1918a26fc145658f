"""The servers under test: how to start or connect to each, and how to encode its requests."""
