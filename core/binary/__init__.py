"""Vault's binary secrets engines and auth methods as mounts. See DESIGN.md in this directory."""
