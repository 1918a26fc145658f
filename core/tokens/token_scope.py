"""Selects the token store of the request's or the caller's namespace, and resolves a token's entity."""

from holdfast.core.identity import cached_policies_of
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.tokens import global_store
from holdfast.core.tokens.entries import TokenEntry
from holdfast.core.tokens.store import tokens_prefix
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.transaction import Transaction


def request_store(ctx: HandlerContext, tree: StorageView) -> StorageView:
    """Return the token store of the request's namespace. tree: the view of a path that declares `tree`."""
    assert isinstance(tree, Transaction)
    return tree.view(tokens_prefix(ctx.scope))


def caller_store(ctx: HandlerContext, tree: StorageView) -> StorageView:
    """Return the token store of the calling token's namespace."""
    assert isinstance(tree, Transaction)
    return tree.view(tokens_prefix(ctx.caller.scope))


async def store_of_accessor(tree: StorageView, scope: Scope, accessor: str) -> StorageView:
    """Return the token store of a namespace that can hold an accessor, which may be the replicated one."""
    assert isinstance(tree, Transaction)
    return await global_store.find_store(tree, scope, accessor)


async def entity_of(scope: Scope, tree: StorageView, entry: TokenEntry) -> tuple[str, tuple[str, ...]]:
    """Return a token's entity ID and identity policies. A disabled or deleted entity has no policies."""
    assert isinstance(tree, Transaction)
    if not entry.entity_id:
        return "", ()
    try:
        identity = await cached_policies_of(tree, scope, entry.entity_id)
    except PermissionDenied:
        return entry.entity_id, ()
    return identity.entity_id, identity.policies
