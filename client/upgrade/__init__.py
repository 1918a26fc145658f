"""`holdfast operator upgrade-check`: what the changes since a running release affect. See `changes/`."""
