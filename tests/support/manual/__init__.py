"""Runs the commands that the manual prints."""
