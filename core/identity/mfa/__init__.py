"""Multi-factor authentication (MFA) with TOTP, for logins and for policy rules. See `core/identity/DESIGN.md`."""
