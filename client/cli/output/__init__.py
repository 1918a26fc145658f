"""Formats what the commands print: results, progress and errors."""
