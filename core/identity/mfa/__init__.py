"""Multi-factor authentication (MFA) with TOTP, for logins and for policy rules. See `core/DESIGN.md`."""
