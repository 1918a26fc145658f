"""Nonces, each good for one request within half an hour. Any node gives them, and none is stored before it is used."""

from __future__ import annotations

import hmac

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.engines.pki.acme import jws
from holdfast.engines.pki.acme.problems import Problem
from holdfast.proto.errors import FailedPrecondition

LIFE_S = 1800
SLOT_S = 900
_EARLY_S = 60
"""How far clocks of nodes may differ."""

_SECRET = "acme/secret"  # noqa: S105 - where it is
_SIZES = (5, 16)


async def begin(ctx: HandlerContext, view: StorageView) -> None:
    """Make the key that they are known by, unless there is one."""
    if await view.get(_SECRET) is None:
        view.put(_SECRET, ctx.random_bytes(32))


async def new(ctx: HandlerContext, view: StorageView) -> str:
    """A nonce."""
    body = int(ctx.now.timestamp()).to_bytes(_SIZES[0]) + ctx.random_bytes(_SIZES[1])
    return jws.encoded(body + await _mac(view, body))


async def use(ctx: HandlerContext, view: StorageView, nonce: object) -> None:
    """Take a nonce, once. Raises Problem."""
    refused = Problem(
        "badNonce", "the nonce is unknown, expired or already used: retry with the nonce in this response"
    )
    try:
        given = jws.decoded(nonce, "nonce")
    except Problem:
        raise refused from None
    size = sum(_SIZES)
    body, mac = given[:size], given[size:]
    if not hmac.compare_digest(mac, await _mac(view, body)):
        raise refused
    made, now = int.from_bytes(body[: _SIZES[0]]), int(ctx.now.timestamp())
    path = f"acme/used/{made // SLOT_S}/{body[_SIZES[0] :].hex()}"
    if not now - LIFE_S < made <= now + _EARLY_S or await view.get(path) is not None:
        raise refused
    view.put(path, b"1")


def ended(slot: str, now_s: float) -> bool:
    """Whether no nonce of a slot is taken any more."""
    return (int(slot) + 1) * SLOT_S + LIFE_S + _EARLY_S < now_s


async def _mac(view: StorageView, body: bytes) -> bytes:
    secret = await view.get(_SECRET)
    if secret is None:
        raise FailedPrecondition("ACME was never enabled for this mount: see config/acme")
    return hmac.digest(secret, body, "sha256")[:16]
