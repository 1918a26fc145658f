"""Revokes the wrapping tokens under a prefix of leases. In Vault, each has a lease at the path that returned it."""

from collections.abc import Sequence

import msgspec

from holdfast.core.follow_up import Commit
from holdfast.core.leases import token_prefix_scan
from holdfast.core.leases.token_prefix_revocation import revoke_tokens
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Response
from holdfast.core.plugin.names import paced
from holdfast.core.tokens.revoked_prefixes import is_below
from holdfast.core.tokens.store import entry_at, tokens_prefix
from holdfast.core.wrapping.store import wrapping_prefix
from holdfast.storage.transaction import Transaction


async def also_revoke_wrapping_tokens(ctx: HandlerContext, txn: Transaction, of_leases: Response) -> Response:
    """Revoke the wrapping tokens under the request's prefix, and add the result to that of its leases."""
    place = (await stored_namespaces(txn)).locate(ctx.scope.path, ctx.fields["prefix"].strip("/"))
    if not place.path or not await txn.unchecked(_may_have_tokens(txn, place.scope, place.path)):
        return of_leases
    of_tokens = await revoke_tokens(msgspec.structs.replace(ctx, scope=place.scope), txn, place.path)
    if of_leases == token_prefix_scan.count_response(0):
        return of_tokens
    if of_tokens.follow_up is None:
        return of_leases

    async def finish(commit: Commit) -> Sequence[str]:
        steps = [response.follow_up for response in (of_tokens, of_leases) if response.follow_up is not None]
        return [warning for step in steps for warning in await step(commit)]

    return msgspec.structs.replace(of_leases, follow_up=finish)


async def _may_have_tokens(txn: Transaction, scope: Scope, prefix: str) -> bool:
    """Return False if no wrapping token is under the prefix, which saves the cleanup's scan of all tokens."""
    hashes = await txn.view(wrapping_prefix(scope)).list("", limit=token_prefix_scan.AT_ONCE_MAX + 1)
    if len(hashes) > token_prefix_scan.AT_ONCE_MAX:
        return True
    tokens = txn.view(tokens_prefix(scope))
    async for token_hash in paced(hashes):
        entry = await entry_at(tokens, token_hash)
        if entry is None or is_below(entry.path, prefix):  # a missing token may just have been rewrapped
            return True
    return False
