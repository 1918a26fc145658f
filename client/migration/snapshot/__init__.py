"""Imports a snapshot of Vault or OpenBao into a new cluster. See DESIGN.md in this directory."""
