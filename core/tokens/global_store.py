"""The replicated token store, which holds only the tokens of access keys that work in every region.

It has the layout of `store.py`, under `shared/`. Its tokens and accessors have their own prefixes, so a lookup reads
one store. A parent, a role and a use count exist in one cluster only, so these tokens have none. Nobody learns such a
token, so it never has children, leases or a cubbyhole to clean up.
"""

import msgspec

from holdfast.common.random_text import random_text
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.internal.endings import Ending
from holdfast.core.plugin.names import scan
from holdfast.core.tokens import revoked_prefixes, store
from holdfast.core.tokens.entries import ROOT_POLICY, TokenEntry
from holdfast.core.tokens.store import AuthenticatedToken
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View

PREFIX = "hfg."
ACCESSOR_PREFIX = "global-"

KEYS_MAX = 500
"""The limit for each namespace, at which one write can still revoke all keys."""

_SALT = bytes(store.SALT_BYTES)
"""An access key stores its token, so a random salt would protect nothing. This one is the same
in two clusters that both created their first key during a split-brain."""


def view_of(txn: Transaction, scope: Scope) -> View:
    """Return the replicated token store of a namespace."""
    return txn.view(scope.shared("access-keys"))


def is_global(name: str) -> bool:
    """Return whether a token or an accessor belongs to the replicated store."""
    return name.startswith((PREFIX, ACCESSOR_PREFIX))


async def is_initialized(view: StorageView) -> bool:
    """Return whether a token was ever created in the store."""
    return await view.get("salt") is not None


async def find_store(txn: Transaction, scope: Scope, name: str) -> StorageView:
    """Return the store in which to look up a token or an accessor: the replicated one, or this cluster's."""
    if is_global(name) and await is_initialized(view := view_of(txn, scope)):
        return view
    return txn.view(store.tokens_prefix(scope))


async def create(ctx: HandlerContext, txn: Transaction, entry: TokenEntry) -> tuple[str, TokenEntry]:
    """Store a token, and delete the expired ones. Return the token and its stored entry."""
    _check_portable(ctx, entry)
    view = view_of(txn, ctx.scope)
    if not await is_initialized(view):
        view.put("salt", _SALT)
    existing = await _load_all(view)
    expired = [token for token in existing if token.entry.ended(ctx.now)]
    if len(existing) - len(expired) >= KEYS_MAX:
        raise FailedPrecondition(f"this namespace has {KEYS_MAX} access keys with all_regions: revoke unused ones")
    for token in expired:
        await revoke(view, token, Ending.EXPIRY)
    entry = msgspec.structs.replace(entry, accessor=ACCESSOR_PREFIX + entry.accessor)
    chosen = (
        PREFIX + random_text(store.TOKEN_CHARS, ctx.random_bytes) + ("" if ctx.scope.is_root else f".{ctx.scope.id}")
    )
    return await store.create(view, entry, ctx.random_bytes, ctx.scope, chosen), entry


def _check_portable(ctx: HandlerContext, entry: TokenEntry) -> None:
    if not ctx.caller.sudo:
        raise PermissionDenied("all_regions requires the sudo capability on this path")
    if not entry.orphan:
        raise InvalidArgument(
            "other regions do not know the calling token, so it cannot be the key's parent: also set no_parent=true",
            field="no_parent",
        )
    if entry.num_uses:
        raise InvalidArgument("regions cannot share a use limit: omit num_uses or all_regions", field="num_uses")
    if ROOT_POLICY in entry.policies:
        raise InvalidArgument("a key with all_regions cannot have the root policy: set policies", field="policies")


async def revoke(view: StorageView, token: AuthenticatedToken, ending: Ending = Ending.REVOCATION) -> None:
    """Revoke a token of the replicated store, without queueing a cleanup."""
    await store.revoke(view, token, ending)
    for queue in store.Cleanup:
        view.delete(f"{queue}/{token.hash}")


async def count_below(txn: Transaction, scope: Scope, prefix: str) -> int | None:
    """Return the number of tokens that were created below a path prefix, or None if there never was one."""
    view = view_of(txn, scope)
    if not revoked_prefixes.is_below(store.ACCESS_KEY_PATH, prefix) or not await is_initialized(view):
        return None
    return len(await view.list("id", limit=KEYS_MAX))


async def revoke_all(txn: Transaction, scope: Scope) -> None:
    """Revoke every token of a namespace's replicated store."""
    txn.check_listings()
    view = view_of(txn, scope)
    for token in await _load_all(view):
        await revoke(view, token)
    view.put("salt", _SALT)  # makes the primary validate a secondary's listing, even if that was empty


async def _load_all(view: StorageView) -> list[AuthenticatedToken]:
    return [
        AuthenticatedToken(token_hash, entry)
        async for token_hash in scan(view, "id")
        if (entry := await store.entry_at(view, token_hash)) is not None
    ]
