"""Revoking tokens by the path that they were made at, such as `auth/userpass/login/amy`.

Vault's tokens are leases, and so its users end them. Here no index names tokens by their path: all of a namespace's are
looked through, at once where they are few, else by the leader, a page at a time.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from holdfast.core.background.throttle import make_way
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.tokens import store
from holdfast.core.tokens.store import Known, tokens_prefix
from holdfast.core.tokens.tidy import PAGE, page
from holdfast.storage.decoding import decode_record
from holdfast.storage.transaction import Transaction

AT_ONCE_MAX = 400
"""How many tokens a request looks at itself."""

_WAITING = "tokens-below"
"""Beside the jobs of leases, where a leader of an earlier version does not look."""


class TokensBelow(msgspec.Struct, frozen=True, kw_only=True):
    """What is to be revoked.

    namespace: its path.
    prefix: whole segments.
    until: tokens made later stay.
    after: where to go on.
    """

    namespace: str
    prefix: str
    until: datetime
    after: str = ""

    def __repr__(self) -> str:
        return "<TokensBelow>"


async def revoke_tokens(ctx: HandlerContext, txn: Transaction, prefix: str) -> int | None:
    """Revoke the tokens that were made below a path of the request's namespace. Returns how many there were; None when
    the leader goes on with it."""
    if prefix.split("/")[0] != "auth":
        return 0
    below = TokensBelow(namespace=ctx.scope.path, prefix=prefix, until=ctx.now)
    found = 0
    for _ in range(AT_ONCE_MAX // PAGE):
        below, revoked = await _page(txn, ctx.scope, below)
        found += revoked
        if not below.after:
            return found
    txn.view(LEASES_PREFIX).put(f"{_WAITING}/{ctx.random_bytes(12).hex()}", msgspec.msgpack.encode(below))
    return None


async def piece(txn: Transaction) -> bool:
    """Go on with what waits for the leader. Returns whether anything did."""
    view = txn.view(LEASES_PREFIX)
    names = await view.list(_WAITING, limit=1)
    if not names:
        return False
    name = f"{_WAITING}/{names[0]}"
    below = await _load(view, name)
    scope = (await stored_namespaces(txn)).scope(below.namespace)
    if scope is not None:
        below, _ = await _page(txn, scope, below)
    if scope is None or not below.after:
        view.delete(name)
    else:
        view.put(name, msgspec.msgpack.encode(below))
    return True


async def _page(txn: Transaction, scope: Scope, below: TokensBelow) -> tuple[TokensBelow, int]:
    """Revoke what is meant of the next tokens: where to go on, and how many were. Those that live for ever stay: in
    Vault they have no lease."""
    view = txn.view(tokens_prefix(scope))
    hashes, after = await page(view, below.after)
    revoked = 0
    for turn, name in enumerate(hashes, 1):
        await make_way(turn)
        entry = await store.entry_at(view, name)
        if entry is None or not entry.ttl_s or entry.created > below.until:
            continue
        if f"{entry.path}/".startswith(f"{below.prefix}/"):
            await store.revoke(view, Known(name, entry))
            revoked += 1
    return msgspec.structs.replace(below, after=after), revoked


async def _load(view: StorageView, name: str) -> TokensBelow:
    record = await view.get(name)
    return decode_record(record or b"", TokensBelow, "the record of a revocation")
