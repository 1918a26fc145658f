"""Renews the current token while a long-running command needs it."""

from __future__ import annotations  # some cannot be evaluated, which would fail a caller's inspect.signature

import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from holdfast.proto.errors import HoldfastError, NamespaceLocked, OutcomeUnknown, Overloaded, Unavailable

if TYPE_CHECKING:
    from holdfast.client.sync import Client

RENEW_AT = 2 / 3
"""The fraction of its TTL after which a token or lease is renewed."""

TRANSIENT_ERRORS = (Unavailable, Overloaded, OutcomeUnknown, NamespaceLocked)
"""Transient errors, which say nothing about the token or lease. Renewal is retried until it expires."""

AGAIN_S = 5.0
"""The delay before retrying a failed token lookup."""

SHORTEST_S = 1.0
"""A token with less TTL than this, in seconds, is left to expire."""


def keep_token(client: Client, say: Callable[[str], None], *, sleep: Callable[[float], None] = time.sleep) -> None:
    """Renew the token until it reaches its maximum TTL, retrying while the cluster is unavailable.

    Returns immediately for a token that never expires, and for a use-limited token, because each renewal would consume
    a use.

    say: called with a warning when the token is no longer renewed.
    """
    try:
        token_data = _lookup_token(client, sleep)
        ttl_s, renewable = (
            float(token_data.get("ttl") or 0),
            bool(token_data.get("renewable")) and not token_data.get("num_uses"),
        )
        while renewable and ttl_s >= SHORTEST_S:
            sleep(ttl_s * RENEW_AT)
            try:
                auth = client.logical.write("auth/token/renew-self").auth or {}
            except TRANSIENT_ERRORS:
                ttl_s *= 1 - RENEW_AT
            else:
                ttl_s, renewable = float(auth.get("lease_duration") or 0), bool(auth.get("renewable"))
        if ttl_s and not renewable:
            say(f"the token is not renewed and expires in {ttl_s:.0f} s, along with all its leases.")
    except HoldfastError as error:
        say(f"the token is not renewed: {error.message}")


def _lookup_token(client: Client, sleep: Callable[[float], None]) -> Mapping[str, Any]:
    while True:
        try:
            return client.logical.read("auth/token/lookup-self").data or {}
        except TRANSIENT_ERRORS:
            sleep(AGAIN_S)
