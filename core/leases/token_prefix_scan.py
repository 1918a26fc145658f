"""Scans a namespace's tokens, and revokes them by prefix below feature level 3.

Older nodes know only that a deleted token is invalid, so the request scans the tokens and deletes them before it
responds. It also stores a job in the format of those releases, with which any leader finishes an interrupted scan.
"""

from collections.abc import Callable, Sequence
from datetime import datetime
from functools import partial

import msgspec

from holdfast.core.follow_up import Commit
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.scheduling.throttle import throttle
from holdfast.core.tokens import store
from holdfast.core.tokens.entries import TokenEntry
from holdfast.core.tokens.revoked_prefixes import canonical_paths, is_below, is_revocable
from holdfast.core.tokens.store import AuthenticatedToken, tokens_prefix
from holdfast.core.tokens.tidy import page
from holdfast.storage.decoding import decode_record
from holdfast.storage.transaction import Transaction

AT_ONCE_MAX = 400
"""The number of tokens that one transaction of a request examines."""

REPEATED_PAGES_MAX = 32
"""A request stops looking for successors of revoked tokens after this many pages, but scans at least twice."""

_JOBS_PREFIX = "tokens-below"
"""The storage prefix of token revocation jobs. It differs from that of lease jobs, so older leaders ignore them."""

_CREATION_PATH = "auth/token"
"""Below this path, a token can create an orphan that outlives it."""

_STILL_CREATED = (
    "tokens were still being created under this prefix, and the newest may be valid: deny their creation and revoke"
    " again, or raise the feature level to 3"
)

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
    nothing = ("nothing was revoked: there are no leases or tokens under this prefix",)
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


async def revoke_tokens(ctx: HandlerContext, txn: Transaction, prefix: str, canonical: Sequence[str]) -> Response:
    """Delete the tokens under a prefix: in this transaction if there are few, and otherwise in a follow-up."""
    matches = partial(_was_created_below, prefix, canonical=canonical)
    found = await find_tokens(txn, ctx.scope, matches)
    if found is None:
        job = f"{LEASES_PREFIX}/{_JOBS_PREFIX}/{ctx.random_bytes(12).hex()}"
        txn.put(job, msgspec.msgpack.encode(TokensBelow(namespace=ctx.scope.path, prefix=prefix, until=ctx.now)))
        return Response(follow_up=partial(_scan, ctx.scope, matches, job, repeats=_has_successors(prefix)))
    response = count_response(await _revoke(txn.view(tokens_prefix(ctx.scope)), found, matches))
    if not _has_successors(prefix):
        return response
    return msgspec.structs.replace(response, follow_up=partial(_scan, ctx.scope, matches, "", repeats=True))


async def also_revoke(txn: Transaction, scope: Scope, matches: Matches, response: Response) -> Response:
    """At feature level 3, delete the tokens that only a canonical prefix covers, before a response is sent."""
    found = await find_tokens(txn, scope, matches)
    if found is None:
        return msgspec.structs.replace(response, follow_up=partial(_scan, scope, matches, "", repeats=False))
    await _revoke(txn.view(tokens_prefix(scope)), found, matches)
    return response


async def run_step(txn: Transaction) -> bool:
    """Process one page of a stored job. Return whether there was one."""
    view = txn.view(LEASES_PREFIX)
    names = await view.list(_JOBS_PREFIX, limit=1)
    if not names:
        return False
    name = f"{_JOBS_PREFIX}/{names[0]}"
    if (job := decode_record(await view.get(name), TokensBelow, "a token revocation job's record")) is None:
        return True  # its request has just finished

    def matches(entry: TokenEntry) -> bool:
        return entry.created <= job.until and _was_created_below(job.prefix, entry)

    scope = (await stored_namespaces(txn)).scope(job.namespace)
    if scope is not None and (after := (await revoke_page(txn, scope, job.after, matches))[1]):
        view.put(name, msgspec.msgpack.encode(msgspec.structs.replace(job, after=after)))
    else:
        view.delete(name)
    return True


async def _scan(scope: Scope, matches: Matches, job: str, commit: Commit, *, repeats: bool) -> Sequence[str]:
    """Delete all matching tokens, then the job, if any. Return warnings.

    repeats: a token that the scan has not reached can create a successor behind it, so scan until none is found.
    """
    scans = pages = 0
    found = True
    while found and (scans < 2 or pages < REPEATED_PAGES_MAX):
        scans, after, found = scans + 1, "", False
        while True:
            count, after = await commit(partial(revoke_page, scope=scope, after=after, matches=matches))
            pages, found = pages + 1, found or (count > 0 and repeats)
            if not after:
                break

    async def delete_job(txn: Transaction) -> None:
        txn.delete(job)

    if job:
        await commit(delete_job)
    return (_STILL_CREATED,) if found else ()


def _has_successors(prefix: str) -> bool:
    return is_below(prefix, _CREATION_PATH) or is_below(_CREATION_PATH, prefix)


def _was_created_below(prefix: str, entry: TokenEntry, canonical: Sequence[str] = ()) -> bool:
    is_below_canonical = any(is_below(path, other) for path in canonical_paths(entry) for other in canonical)
    return is_revocable(entry) and (is_below(entry.path, prefix) or is_below_canonical)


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
