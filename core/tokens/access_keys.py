"""Access keys: tokens whose holders sign requests, as AWS clients do, instead of sending the token.

access-key/<name>   an `AccessKey`, in the token store; <name> is derived from the token's hash

Verifying a signature requires the secret key, so it is stored together with the token. Both are deleted when the token
is revoked or swept. An access key ID is alphanumeric, as clients expect: a prefix, the name and, outside the root
namespace, the namespace ID.
"""

import msgspec

from holdfast.common.random_text import random_text
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Boolean, HandlerContext, Response, StorageView
from holdfast.core.plugin.records import find
from holdfast.core.tokens import global_store, store, token_scope
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.ceilings import FindRestricting
from holdfast.core.tokens.creation import create_token
from holdfast.core.tokens.grants import AccessKeyRules
from holdfast.core.tokens.store import tokens_prefix
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

ID_PREFIX = "HFAK"

GLOBAL_ID_PREFIX = "HFGK"
"""Marks a key that works in every region, and is therefore in the replicated store (`global_store.py`)."""

ALL_REGIONS = Boolean(
    "Make the key valid in every replicated cluster, not only in this one. Requires no_parent and sudo.", default=False
)

SECRET_CHARS = 40
"""The length of a secret access key, as at AWS."""

_ID_CHARS = len(ID_PREFIX) + store.ACCESS_KEY_NAME_CHARS


class AccessKey(Redacted, frozen=True, kw_only=True):
    """A stored access key.

    secret: the signing key.
    token: the token that signed requests use.
    period_s: the token's renewal period; 0 if it is not periodic.
    """

    secret: str
    token: str
    period_s: int = 0
    format: int = 1


class Signer(Redacted, frozen=True, kw_only=True):
    """The credentials behind a signed request.

    namespace: the path of the token's namespace.
    period_s: the token's renewal period. Signing clients never renew, so the gateway renews for them.
    """

    secret: str
    token: str
    namespace: str
    period_s: int = 0


async def create_access_key(
    ctx: HandlerContext, tree: StorageView, *, batch: BatchTokens, find_restricting: FindRestricting
) -> Response:
    """Create a token like `create_token`, but return an access key for it instead of the token."""
    if ctx.data["id"]:
        raise InvalidArgument("id cannot be set for an access key: its token is always generated", field="id")
    if not (ctx.data["policies"] or "role" in ctx.fields):
        raise InvalidArgument(
            "an access key without a role or policies would inherit all policies of the caller: name them in policies,"
            " or write to access-key/ROLE",
            field="policies",
        )
    created = await create_token(ctx, tree, batch=batch, find_restricting=find_restricting, rules=AccessKeyRules)
    assert created.auth is not None
    if not created.auth["accessor"]:
        raise InvalidArgument(
            "an access key requires a service token, because batch tokens cannot be revoked", field="type"
        )
    view = await token_scope.store_of_accessor(tree, ctx.scope, created.auth["accessor"])
    prefix = GLOBAL_ID_PREFIX if global_store.is_global(created.auth["accessor"]) else ID_PREFIX
    token = await store.by_token(view, created.auth["client_token"], now=ctx.now, mounted=ctx.auth_mounts)
    assert token is not None, "the token was just created"
    name = store.access_key_name(token)
    secret = random_text(SECRET_CHARS, ctx.random_bytes)
    key = AccessKey(secret=secret, token=created.auth["client_token"], period_s=token.entry.period_s)
    view.put(f"access-key/{name}", msgspec.msgpack.encode(key))
    auth_fields = ("accessor", "policies", "lease_duration", "renewable", "entity_id")
    data = {
        "access_key_id": f"{prefix}{name}{'' if ctx.scope.is_root else ctx.scope.id}",
        "secret_access_key": secret,
        **{field: created.auth[field] for field in auth_fields},
    }
    return Response(data=data, warnings=created.warnings)


async def signer_of(txn: Transaction, key_id: str) -> Signer | None:
    """Return the signer for an access key ID, or None if it is unknown. The token's validity is checked when it is
    used.
    """
    namespaces = await stored_namespaces(txn)
    scope: Scope = namespaces.scope_of_token(f".{key_id[_ID_CHARS:]}")
    name = key_id[len(ID_PREFIX) : _ID_CHARS]
    if not (key_id.startswith((ID_PREFIX, GLOBAL_ID_PREFIX)) and name.isascii() and name.isalnum()):
        return None
    view = txn.view(tokens_prefix(scope)) if key_id.startswith(ID_PREFIX) else global_store.view_of(txn, scope)
    key = await find(view, f"access-key/{name}", AccessKey)
    return (
        None if key is None else Signer(secret=key.secret, token=key.token, namespace=scope.path, period_s=key.period_s)
    )


async def signer_with(txn: Transaction, token: str) -> Signer:
    """Return the signer for temporary credentials, in which the token is both the session token and the secret key."""
    scope = (await stored_namespaces(txn)).scope_of_token(token)
    return Signer(secret=token, token=token, namespace=scope.path)
