"""Stores wrapped responses, each under the hash of its wrapping token.

A wrapping token is an ordinary token with one use, a fixed TTL, no parent, and a policy that allows only unwrapping.
The response is deleted with the token.

The response, the token and the request's writes commit together, so a wrapped request is a write. Unwrapping deletes
the record and revokes the token in one transaction, so only one concurrent caller succeeds. Using a wrapping token for
anything else consumes it. A token of a locked namespace cannot be unwrapped anywhere. The audit log shows `wrap_info`
with the token and accessors hashed, and the response only when it is unwrapped. Empty responses and errors are not
wrapped. Unlike in Vault, the response is not in the cubbyhole, where a wrapping token could read it without being
consumed.
"""

from collections.abc import AsyncGenerator, Callable
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core import response_codec, tokens
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import scan
from holdfast.core.policy_names import WRAPPING_POLICY
from holdfast.core.request import Response
from holdfast.core.tokens import AuthenticatedToken, TokenEntry, by_token, tokens_prefix
from holdfast.core.tokens.store import revoke
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.bad_records import undecodable
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

WRAPPING_FOLDER = "wrapping"

WRAP_TTL_S_MAX = 768 * 3600
"""The maximum wrapping TTL in seconds: 32 days."""


class Wrapped(msgspec.Struct, frozen=True, kw_only=True):
    """A wrapped response.

    path: the request path, relative to the token's namespace.
    waiting: instead of a response, a request that runs on unwrapping once it is approved (`policy/approvals.py`).
    """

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
    """Return the storage prefix of a namespace's wrapped responses."""
    return scope.local(WRAPPING_FOLDER)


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
    """Store a response and return the `wrap_info` response that replaces it.

    path: the request path, relative to the namespace. Raises InvalidArgument if the TTL is too long.
    """
    if ttl_s > WRAP_TTL_S_MAX:
        raise InvalidArgument(f"the wrap TTL must be at most {WRAP_TTL_S_MAX} s", field="wrap_ttl")
    encoded = await response_codec.encode_async(response)
    wrapped = Wrapped(answer=encoded, path=path, created=now, ttl_s=ttl_s, wrapped_accessor=accessor_in(response))
    return await store_under_new_token(txn, wrapped, scope=scope, now=now, random_bytes=random_bytes)


def accessor_in(response: Response) -> str:
    """Return the accessor of the token or the secret ID in a response, or ""."""
    accessor = response.auth.get("accessor") if response.auth else (response.data or {}).get("secret_id_accessor")
    return str(accessor or "")


async def rewrap(
    txn: Transaction, wrapped: Wrapped, *, scope: Scope, now: datetime, random_bytes: Callable[[int], bytes]
) -> Response:
    """Store a wrapped response under a new token, with its original TTL."""
    return await store_under_new_token(
        txn, msgspec.structs.replace(wrapped, created=now), scope=scope, now=now, random_bytes=random_bytes
    )


async def find(txn: Transaction, token: AuthenticatedToken) -> Wrapped | None:
    """Return the record under a token, or None if it is not an unused wrapping token."""
    return decode_record(await _view(txn, token.scope).get(token.hash), Wrapped, "a wrapped response's record")


async def scan_pending(txn: Transaction, scope: Scope) -> AsyncGenerator[tuple[str, Wrapped]]:
    """Yield the token hash and the record of each request in a namespace that awaits approval, expired or not."""
    view = _view(txn, scope)
    async for token_hash in scan(view, ""):
        wrapped = decode_record(await view.get(token_hash), Wrapped, "a wrapped response's record")
        if wrapped is not None and wrapped.waiting:
            yield token_hash, wrapped


def put(txn: Transaction, token: AuthenticatedToken, wrapped: Wrapped) -> None:
    """Store the record under a wrapping token."""
    _view(txn, token.scope).put(token.hash, msgspec.msgpack.encode(wrapped))


async def consume(txn: Transaction, token: AuthenticatedToken) -> None:
    """Revoke a wrapping token and delete its record."""
    _view(txn, token.scope).delete(token.hash)
    await revoke(txn.view(tokens_prefix(token.scope)), token)


async def decode_response(wrapped: Wrapped) -> Response:
    """Decode the wrapped response. Raises BadRecord."""
    try:
        return await response_codec.decode_async(wrapped.answer)
    except response_codec.UnknownFormat:
        raise undecodable("a wrapped response", wrapped.answer) from None


async def store_under_new_token(
    txn: Transaction, wrapped: Wrapped, *, scope: Scope, now: datetime, random_bytes: Callable[[int], bytes]
) -> Response:
    """Store a record under a new wrapping token.

    A pending request's token has no use limit, so that it can be polled.
    """
    view = txn.view(tokens_prefix(scope))
    entry = TokenEntry(
        accessor=tokens.new_accessor(random_bytes),
        policies=(WRAPPING_POLICY,),
        created=now,
        ttl_s=wrapped.ttl_s,
        creation_ttl_s=wrapped.ttl_s,
        explicit_max_ttl_s=wrapped.ttl_s,
        num_uses=0 if wrapped.waiting else 1,
        path=wrapped.path,
    )
    token = await tokens.create(view, entry, random_bytes, scope)
    authenticated = await by_token(view, token, now=now)
    assert authenticated is not None, "the token was created in this transaction"
    put(txn, AuthenticatedToken(authenticated.hash, authenticated.entry, scope), wrapped)
    info: dict[str, Any] = {
        "token": token,
        "accessor": entry.accessor,
        "ttl": wrapped.ttl_s,
        "creation_time": rfc3339(now),
        "creation_path": wrapped.path,
    }
    if wrapped.wrapped_accessor:
        info["wrapped_accessor"] = wrapped.wrapped_accessor
    return Response(wrap_info=info)


def _view(txn: Transaction, scope: Scope) -> StorageView:
    return txn.view(wrapping_prefix(scope))
