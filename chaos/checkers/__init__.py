"""Checkers: pure functions that compute a verdict from a history and the evidence collected after the run."""
