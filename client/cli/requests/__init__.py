"""The clients of the commands, and the translation of their calls into HTTP requests."""
