"""The mount table, and routing from a request path to its handler."""
