"""The changes of behavior between releases 0.7.0 and 0.8.0."""
