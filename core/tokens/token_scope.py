"""Whose tokens: those of the request's namespace, or those of the namespace that the caller's token belongs to; and who
a token's holder is."""

from __future__ import annotations

from holdfast.core.identity import given_by
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.tokens.entries import TokenEntry
from holdfast.core.tokens.store import tokens_prefix
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.transaction import Transaction


def here(ctx: HandlerContext, tree: StorageView) -> StorageView:
    """The tokens of the request's namespace. tree: what a handler of a path with `tree` is given."""
    assert isinstance(tree, Transaction)
    return tree.view(tokens_prefix(ctx.scope))


def callers(ctx: HandlerContext, tree: StorageView) -> StorageView:
    """The tokens among which the caller's is."""
    assert isinstance(tree, Transaction)
    return tree.view(tokens_prefix(ctx.caller.scope))


async def entity_of(scope: Scope, tree: StorageView, entry: TokenEntry) -> tuple[str, tuple[str, ...]]:
    """The entity of a token of a namespace and the policies that come of it; none of those where the entity
    is disabled or gone."""
    assert isinstance(tree, Transaction)
    if not entry.entity_id:
        return "", ()
    try:
        standing = await given_by(tree, scope, entry.entity_id)
    except PermissionDenied:
        return entry.entity_id, ()
    return standing.entity_id, standing.policies
