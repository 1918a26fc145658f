"""Single-use ACME nonces, valid for 30 minutes. Any node can issue a nonce, and only used nonces are stored."""

import hmac

from holdfast.common.unpadded_base64 import encode_unpadded
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.engines.pki.acme import jws
from holdfast.engines.pki.acme.problems import Problem
from holdfast.proto.errors import FailedPrecondition

NONCE_TTL_S = 1800
SLOT_S = 900
_CLOCK_SKEW_S = 60
"""The tolerated clock skew between nodes."""

_SECRET = "acme/secret"  # noqa: S105 - where it is
_SIZES = (5, 16)


async def ensure_hmac_key(ctx: HandlerContext, view: StorageView) -> None:
    """Generate the HMAC key for nonces, unless it exists."""
    if await view.get(_SECRET) is None:
        view.put(_SECRET, ctx.random_bytes(32))


async def new(ctx: HandlerContext, view: StorageView) -> str:
    """Return a new nonce."""
    body = int(ctx.now.timestamp()).to_bytes(_SIZES[0]) + ctx.random_bytes(_SIZES[1])
    return encode_unpadded(body + await _mac(view, body))


async def use(ctx: HandlerContext, view: StorageView, nonce: object) -> None:
    """Consume a nonce. Raise Problem if it is invalid, expired or already used."""
    bad_nonce = Problem(
        "badNonce", "the nonce is unknown, expired or already used: retry with the nonce in this response"
    )
    try:
        raw = jws.decode_base64url(nonce, "nonce")
    except Problem:
        raise bad_nonce from None
    size = sum(_SIZES)
    body, mac = raw[:size], raw[size:]
    if not hmac.compare_digest(mac, await _mac(view, body)):
        raise bad_nonce
    issued_at, now = int.from_bytes(body[: _SIZES[0]]), int(ctx.now.timestamp())
    path = f"acme/used/{issued_at // SLOT_S}/{body[_SIZES[0] :].hex()}"
    if not now - NONCE_TTL_S < issued_at <= now + _CLOCK_SKEW_S or await view.get(path) is not None:
        raise bad_nonce
    view.put(path, b"1")


def is_slot_expired(slot: str, now_s: float) -> bool:
    """Return whether all nonces of a time slot have expired."""
    return (int(slot) + 1) * SLOT_S + NONCE_TTL_S + _CLOCK_SKEW_S < now_s


async def _mac(view: StorageView, body: bytes) -> bytes:
    secret = await view.get(_SECRET)
    if secret is None:
        raise FailedPrecondition("ACME was never enabled for this mount: see config/acme")
    return hmac.digest(secret, body, "sha256")[:16]
