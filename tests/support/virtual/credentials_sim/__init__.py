"""Simulated clusters manage the users of real servers, whose logins are the oracle. See simulation/DESIGN.md."""
