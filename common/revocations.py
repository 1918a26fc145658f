"""How a response says that a revocation succeeded without finding anything."""

from collections.abc import Iterable

NOTHING_REVOKED = "nothing was revoked"
"""The beginning of the warning. Clients look for it, so that they do not report a revocation."""


def found_nothing(warnings: Iterable[str]) -> bool:
    """Return whether a response's warnings say that its revocation found nothing."""
    return any(warning.startswith(NOTHING_REVOKED) for warning in warnings)
