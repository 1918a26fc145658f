"""Identity tokens and the OIDC provider: signed statements of an entity's identity for other systems."""
