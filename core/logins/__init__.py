"""Logins: throttling, user lockout and token issuance."""
