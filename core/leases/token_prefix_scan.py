"""Scans a namespace's tokens for `token_prefix_revocation.py`.

Data from below feature level 3 can have an interrupted revocation as a `TokensBelow` job, which `run_step` finishes.
"""

from collections.abc import Callable, Sequence
from datetime import datetime

import msgspec

from holdfast.common.revocations import NOTHING_REVOKED
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Response, StorageView
from holdfast.core.scheduling.throttle import throttle
from holdfast.core.tokens import store
from holdfast.core.tokens.entries import TokenEntry
from holdfast.core.tokens.revoked_prefixes import is_below, is_revocable
from holdfast.core.tokens.store import AuthenticatedToken, tokens_prefix
from holdfast.core.tokens.tidy import page
from holdfast.storage.decoding import decode_record
from holdfast.storage.transaction import Transaction

AT_ONCE_MAX = 400
"""The number of tokens that one transaction of a request examines."""


_JOBS_PREFIX = "tokens-below"
"""The storage prefix of `TokensBelow` jobs."""


Matches = Callable[[TokenEntry], bool]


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


def count_response(count: int) -> Response:
    """Return the response to a revocation whose tokens were counted."""
    nothing = (f"{NOTHING_REVOKED}: there are no leases or tokens under this prefix",)
    return Response(data={"revoked": count}, warnings=() if count else nothing)


async def find_tokens(txn: Transaction, scope: Scope, matches: Matches) -> list[str] | None:
    """Return the hashes of the matching tokens, or None if the namespace has over AT_ONCE_MAX tokens.

    Nothing becomes a precondition, so that logins and renewals cannot make a revocation conflict.
    """
    view = txn.view(tokens_prefix(scope))
    hashes = await txn.unchecked(view.list("id", limit=AT_ONCE_MAX + 1))
    return None if len(hashes) > AT_ONCE_MAX else await txn.unchecked(_select(view, hashes, matches))


async def revoke_page(txn: Transaction, scope: Scope, after: str, matches: Matches) -> tuple[int, str]:
    """Delete the matching tokens in the next page. Return their number and the next cursor, which is "" at the end."""
    view = txn.view(tokens_prefix(scope))
    hashes, after = await txn.unchecked(page(view, after))
    return await _revoke(view, await txn.unchecked(_select(view, hashes, matches)), matches), after


async def run_step(txn: Transaction) -> bool:
    """Process one page of a stored job. Return whether there was one."""
    view = txn.view(LEASES_PREFIX)
    names = await view.list(_JOBS_PREFIX, limit=1)
    if not names:
        return False
    name = f"{_JOBS_PREFIX}/{names[0]}"
    if (job := decode_record(await view.get(name), TokensBelow, "a token revocation job's record")) is None:
        return True  # it was deleted after the listing

    def matches(entry: TokenEntry) -> bool:
        return entry.created <= job.until and is_revocable(entry) and is_below(entry.path, job.prefix)

    scope = (await stored_namespaces(txn)).scope(job.namespace)
    if scope is not None and (after := (await revoke_page(txn, scope, job.after, matches))[1]):
        view.put(name, msgspec.msgpack.encode(msgspec.structs.replace(job, after=after)))
    else:
        view.delete(name)
    return True


async def _select(view: StorageView, hashes: Sequence[str], matches: Matches) -> list[str]:
    selected = []
    for position, name in enumerate(hashes, 1):
        await throttle(position)
        if (entry := await store.entry_at(view, name)) is not None and matches(entry):
            selected.append(name)
    return selected


async def _revoke(view: StorageView, hashes: Sequence[str], matches: Matches) -> int:
    """Read the selected tokens again, as preconditions, and delete them. Return their number."""
    count = 0
    for position, name in enumerate(hashes, 1):
        await throttle(position)
        if (entry := await store.entry_at(view, name)) is not None and matches(entry):
            await store.revoke(view, AuthenticatedToken(name, entry))
            count += 1
    return count
