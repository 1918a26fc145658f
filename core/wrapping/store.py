"""The wrapped answers: one record each, under the hash of the token that it can be had with.

A wrapping token is a token like any other: one use, an end that cannot be put off, no parent, and a policy that allows
unwrapping and nothing else. The answer goes with it.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core import tokens
from holdfast.core.mounts.scope import Scope
from holdfast.core.pipeline import response_codec
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.times import rfc3339
from holdfast.core.policy.names import WRAPPING_POLICY
from holdfast.core.request import Response
from holdfast.core.tokens import Known, TokenEntry, by_token, tokens_prefix
from holdfast.core.tokens.store import revoke
from holdfast.proto.errors import Corruption, InvalidArgument
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

WRAP_TTL_S_MAX = 768 * 3600
"""How long an answer may be kept wrapped, in seconds: 32 days."""


class Wrapped(msgspec.Struct, frozen=True, kw_only=True):
    """One wrapped answer. path: where it was asked for, in the namespace of the token. waiting: in place of an answer,
    a request that is done when it is unwrapped, if it was approved (`core/policy/approvals.py`)."""

    answer: bytes
    path: str
    created: datetime
    ttl_s: int
    wrapped_accessor: str = ""
    waiting: bytes = b""
    format: int = FORMAT

    def __repr__(self) -> str:
        return f"<Wrapped ttl_s={self.ttl_s}>"


def wrapping_prefix(scope: Scope) -> str:
    """Where the wrapped answers of a namespace are."""
    return scope.local("wrapping")


async def wrap(
    txn: Transaction,
    response: Response,
    *,
    scope: Scope,
    path: str,
    ttl_s: int,
    now: datetime,
    random_bytes: Callable[[int], bytes],
) -> Response:
    """Keep an answer; returns the one that stands for it. path: where it was asked for, relative to the namespace.

    Raises InvalidArgument when it is to be kept for too long."""
    if ttl_s > WRAP_TTL_S_MAX:
        raise InvalidArgument(
            f"an answer is kept wrapped for at most {WRAP_TTL_S_MAX} s: ask for less", field="wrap_ttl"
        )
    named = response.auth.get("accessor") if response.auth else (response.data or {}).get("secret_id_accessor")
    accessor = str(named or "")
    encoded = await response_codec.encode_async(response)
    kept = Wrapped(answer=encoded, path=path, created=now, ttl_s=ttl_s, wrapped_accessor=accessor)
    return await keep(txn, kept, scope=scope, now=now, random_bytes=random_bytes)


async def rewrap(
    txn: Transaction, kept: Wrapped, *, scope: Scope, now: datetime, random_bytes: Callable[[int], bytes]
) -> Response:
    """Keep a wrapped answer under another token, for as long as it was to be kept at first."""
    return await keep(txn, msgspec.structs.replace(kept, created=now), scope=scope, now=now, random_bytes=random_bytes)


async def find(txn: Transaction, token: Known) -> Wrapped | None:
    """What is kept under a token; None when it is no wrapping token, or was used."""
    return decode_record(await _view(txn, token.scope).get(token.hash), Wrapped, "a wrapped answer's record")


def put(txn: Transaction, token: Known, kept: Wrapped) -> None:
    """Store what is kept under a token."""
    _view(txn, token.scope).put(token.hash, msgspec.msgpack.encode(kept))


async def use_up(txn: Transaction, token: Known) -> None:
    """End a wrapping token, and what is kept under it."""
    _view(txn, token.scope).delete(token.hash)
    await revoke(txn.view(tokens_prefix(token.scope)), token)


async def opened(kept: Wrapped) -> Response:
    """The answer as it was. Raises Corruption."""
    try:
        return await response_codec.decode_async(kept.answer)
    except response_codec.UnknownForm:
        raise Corruption("a wrapped answer does not parse: restore this node from its peers") from None


async def keep(
    txn: Transaction, kept: Wrapped, *, scope: Scope, now: datetime, random_bytes: Callable[[int], bytes]
) -> Response:
    """Keep something under a new token. One that something waits under may be tried before it is approved."""
    view = txn.view(tokens_prefix(scope))
    entry = TokenEntry(
        accessor=tokens.new_accessor(random_bytes),
        policies=(WRAPPING_POLICY,),
        created=now,
        ttl_s=kept.ttl_s,
        creation_ttl_s=kept.ttl_s,
        explicit_max_ttl_s=kept.ttl_s,
        num_uses=0 if kept.waiting else 1,
        path=kept.path,
    )
    token = await tokens.create(view, entry, random_bytes, scope)
    known = await by_token(view, token, now=now)
    assert known is not None, "a token that was made in this transaction"
    put(txn, Known(known.hash, known.entry, scope), kept)
    info: dict[str, Any] = {
        "token": token,
        "accessor": entry.accessor,
        "ttl": kept.ttl_s,
        "creation_time": rfc3339(now),
        "creation_path": kept.path,
    }
    if kept.wrapped_accessor:
        info["wrapped_accessor"] = kept.wrapped_accessor
    return Response(wrap_info=info)


def _view(txn: Transaction, scope: Scope) -> StorageView:
    return txn.view(wrapping_prefix(scope))
