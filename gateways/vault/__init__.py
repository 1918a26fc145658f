"""Vault's HTTP API under `/v1/`, for Vault's client libraries, its CLI and existing scripts."""
