"""Access keys: tokens whose holders sign their requests, as clients of AWS do, instead of sending the token.

access-key/<name>   an `AccessKey`, in the token store; <name> is made of the token's hash

A signature is checked with the secret that made it, so this secret is stored, and with it the token that it stands
for. Both go when the token is revoked, or swept up. A key's id is a prefix, the name, and for a namespace other than
the root its id: letters and digits only, as clients expect it.
"""

from __future__ import annotations

import base64

import msgspec

from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.records import find
from holdfast.core.tokens import store, token_scope
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.creation import create_token
from holdfast.core.tokens.store import tokens_prefix
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

ID_PREFIX = "HFAK"

SECRET_BYTES = 30
"""40 characters of base64url, as long as AWS's."""

_ID_CHARS = len(ID_PREFIX) + store.ACCESS_KEY_NAME_CHARS


class AccessKey(Redacted, frozen=True, kw_only=True):
    """secret: what signs. token: what the signed request is done with. period_s: how long a renewal lets it live; 0 for
    one that ends by itself."""

    secret: str
    token: str
    period_s: int = 0
    format: int = 1


class Signer(Redacted, frozen=True, kw_only=True):
    """Who signed a request. namespace: that of the token, as a request names it. period_s: as of an AccessKey; clients
    that sign renew nothing, so the gateway does it for them."""

    secret: str
    token: str
    namespace: str
    period_s: int = 0


async def create_access_key(ctx: HandlerContext, tree: StorageView, *, batch: BatchTokens) -> Response:
    """Make a token as `create_token` does, and give away what signs requests with it in its place."""
    if ctx.data["id"]:
        raise InvalidArgument("an access key has a token of its own: leave the id out", field="id")
    made = await create_token(ctx, tree, batch=batch)
    assert made.auth is not None
    if not made.auth["accessor"]:
        raise InvalidArgument("an access key has a service token: a batch token cannot be revoked", field="type")
    view = token_scope.here(ctx, tree)
    known = await store.by_token(view, made.auth["client_token"], now=ctx.now, mounted=ctx.auth_mounts)
    assert known is not None, "it has just been made"
    name = store.access_key_name(known)
    secret = base64.urlsafe_b64encode(ctx.random_bytes(SECRET_BYTES)).decode()
    key = AccessKey(secret=secret, token=made.auth["client_token"], period_s=known.entry.period_s)
    view.put(f"access-key/{name}", msgspec.msgpack.encode(key))
    shown = ("accessor", "policies", "lease_duration", "renewable", "entity_id")
    data = {
        "access_key_id": f"{ID_PREFIX}{name}{'' if ctx.scope.is_root else ctx.scope.id}",
        "secret_access_key": secret,
        **{member: made.auth[member] for member in shown},
    }
    return Response(data=data, warnings=made.warnings)


async def signer_of(txn: Transaction, key_id: str) -> Signer | None:
    """Who signs with an access key; None when nobody does. The token may have ended: using it will tell."""
    namespaces = await stored_namespaces(txn)
    scope: Scope = namespaces.scope_of_token(f".{key_id[_ID_CHARS:]}")
    name = key_id.removeprefix(ID_PREFIX)[: store.ACCESS_KEY_NAME_CHARS]
    if not (key_id.startswith(ID_PREFIX) and name.isascii() and name.isalnum()):
        return None
    key = await find(txn.view(tokens_prefix(scope)), f"access-key/{name}", AccessKey)
    return (
        None if key is None else Signer(secret=key.secret, token=key.token, namespace=scope.path, period_s=key.period_s)
    )


async def signer_with(txn: Transaction, token: str) -> Signer:
    """Who signs with a token itself, and sends it along as temporary credentials."""
    scope = (await stored_namespaces(txn)).scope_of_token(token)
    return Signer(secret=token, token=token, namespace=scope.path)
