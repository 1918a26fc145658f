"""The PKI secrets engine: X.509 CAs, roles, certificate issuance and revocation."""

from holdfast.engines.pki.engine import PkiEngine

__all__ = ["PkiEngine"]
