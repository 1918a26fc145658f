"""Checks and converts the configuration. `server/config.py` has its schema, and `server/config_file.py` parses it."""
