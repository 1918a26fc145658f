"""Remembers in a lease which server has its credential, because any other server would not find it either."""

import hashlib
from collections.abc import Mapping
from typing import Any

from holdfast.core.plugin.internal.error_kinds import EXPLAINED
from holdfast.proto.errors import FailedPrecondition

_KEY = "servers"


def lease_data(*addresses: str) -> dict[str, Any]:
    """Return what a new lease must have in its private data. addresses: those of equivalent servers."""
    return {_KEY: sorted(map(_digest, addresses))}


def check_absence(private: Mapping[str, Any], *addresses: str) -> None:
    """Raise FailedPrecondition if a credential that these servers do not find was created elsewhere."""
    if _KEY in private and set(private[_KEY]).isdisjoint(map(_digest, addresses)):
        raise FailedPrecondition(
            "the credential was not found, and the mount may now use another server or account than the one that has"
            " it: configure that again. If the credential is deleted there, or the server was only renamed, force the"
            " revocation",
            details=EXPLAINED,
        )


def _digest(address: str) -> str:
    """An address may contain a password."""
    return hashlib.sha256(address.strip().rstrip("/").lower().encode()).hexdigest()[:16]
