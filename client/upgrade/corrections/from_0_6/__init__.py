"""The changes of behavior between releases 0.6.0 and 0.7.0."""
