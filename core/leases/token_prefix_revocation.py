"""Revokes tokens by the path that created them, such as `auth/userpass/login/amy`.

In Vault, tokens have leases, so its users revoke them by prefix. There is no index by path, so all tokens of the
namespace are scanned: within the request if there are few, and otherwise by the leader, a page at a time.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from holdfast.core.background.throttle import throttle
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.tokens import store
from holdfast.core.tokens.store import AuthenticatedToken, tokens_prefix
from holdfast.core.tokens.tidy import PAGE, page
from holdfast.storage.decoding import decode_record
from holdfast.storage.transaction import Transaction

AT_ONCE_MAX = 400
"""The number of tokens scanned within the request."""

_JOBS_PREFIX = "tokens-below"
"""The storage prefix of token revocation jobs. It differs from that of lease jobs, so older leaders ignore them."""


class TokensBelow(msgspec.Struct, frozen=True, kw_only=True):
    """A pending token revocation by prefix.

    namespace: the namespace's path.
    prefix: the creation path prefix, in whole segments.
    until: tokens created later are not revoked.
    after: the scan cursor.
    """

    namespace: str
    prefix: str
    until: datetime
    after: str = ""

    def __repr__(self) -> str:
        return "<TokensBelow>"


async def revoke_tokens(ctx: HandlerContext, txn: Transaction, prefix: str) -> int | None:
    """Revoke the tokens created under a path prefix in the request's namespace.

    Return their number, or None if the leader continues the work in the background.
    """
    if prefix.split("/")[0] != "auth":
        return 0
    job = TokensBelow(namespace=ctx.scope.path, prefix=prefix, until=ctx.now)
    total = 0
    for _ in range(AT_ONCE_MAX // PAGE):
        job, revoked = await _page(txn, ctx.scope, job)
        total += revoked
        if not job.after:
            return total
    txn.view(LEASES_PREFIX).put(f"{_JOBS_PREFIX}/{ctx.random_bytes(12).hex()}", msgspec.msgpack.encode(job))
    return None


async def run_step(txn: Transaction) -> bool:
    """Process one page of a pending revocation. Return whether there was one."""
    view = txn.view(LEASES_PREFIX)
    names = await view.list(_JOBS_PREFIX, limit=1)
    if not names:
        return False
    name = f"{_JOBS_PREFIX}/{names[0]}"
    job = await _load(view, name)
    scope = (await stored_namespaces(txn)).scope(job.namespace)
    if scope is not None:
        job, _ = await _page(txn, scope, job)
    if scope is None or not job.after:
        view.delete(name)
    else:
        view.put(name, msgspec.msgpack.encode(job))
    return True


async def _page(txn: Transaction, scope: Scope, job: TokensBelow) -> tuple[TokensBelow, int]:
    """Revoke the matching tokens in the next page. Return the advanced job and the number revoked.

    Non-expiring tokens are skipped, because in Vault they have no lease.
    """
    view = txn.view(tokens_prefix(scope))
    hashes, after = await page(view, job.after)
    revoked = 0
    for position, name in enumerate(hashes, 1):
        await throttle(position)
        entry = await store.entry_at(view, name)
        if entry is None or not entry.ttl_s or entry.created > job.until:
            continue
        if f"{entry.path}/".startswith(f"{job.prefix}/"):
            await store.revoke(view, AuthenticatedToken(name, entry))
            revoked += 1
    return msgspec.structs.replace(job, after=after), revoked


async def _load(view: StorageView, name: str) -> TokensBelow:
    record = await view.get(name)
    return decode_record(record or b"", TokensBelow, "a token revocation job's record")
