"""The TOTP engine: generates and validates time-based one-time passwords (RFC 6238)."""

from holdfast.engines.totp.engine import TotpEngine

__all__ = ["TotpEngine"]
