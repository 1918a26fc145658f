"""The `jwt` and `oidc` auth methods: log in with a JWT from a trusted issuer, or through an OIDC provider."""

from holdfast.auth.jwt.engine import JwtMethod, OidcMethod

__all__ = ["JwtMethod", "OidcMethod"]
