"""Logins, renewals and successors, which the client, `holdfast run` and the agent share."""
