"""The `cert` auth method: clients log in with a TLS client certificate that a role trusts."""

from holdfast.auth.cert.engine import CertMethod

__all__ = ["CertMethod"]
