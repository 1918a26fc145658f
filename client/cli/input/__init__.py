"""Parses what the user types or pipes: command lines, data arguments, text and times."""
