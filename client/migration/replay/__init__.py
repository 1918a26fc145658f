"""Replays Vault's audit log against an imported cluster. See DESIGN.md."""
