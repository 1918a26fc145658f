"""Shared parts of the incident scenarios: health checks, operator steps and measures."""
