"""Revokes tokens by the path that created them, such as `auth/userpass/login/amy`.

In Vault, tokens have leases, so its users revoke them by prefix. The request writes one record that token validation
reads (`tokens/revoked_prefixes.py`). There is no index by path, so the leader then scans all tokens of the namespace to
delete the revoked ones. One scan serves every revocation that preceded it, and then removes those from the record.

token-cleanup/<namespace UUID>    the namespace's path: it has pending revocations
token-cleanup-cursor              the scan's position. It is separate, so that a request never conflicts with a page
"""

from collections.abc import Sequence
from functools import partial

import msgspec

from holdfast.core.follow_up import Commit, FollowUpFailed
from holdfast.core.leases import token_prefix_scan
from holdfast.core.leases.prefixes import mounts_under
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.token_prefix_scan import count_response, find_tokens, revoke_page
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.tokens import global_store, revoked_prefixes
from holdfast.core.tokens.store import tokens_prefix
from holdfast.proto.errors import Conflict, OutcomeUnknown, Unavailable
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

_PENDING, _CURSOR = "token-cleanup", "token-cleanup-cursor"


class _Cursor(msgspec.Struct, frozen=True, kw_only=True):
    """The position of the cleanup."""

    name: str = ""
    """The name, below `_PENDING`, of the namespace that is being scanned or was scanned last."""

    generation: int = 0
    """The namespace's generation when the scan began; 0 between scans."""

    after: str = ""
    format: int = FORMAT


def is_token_prefix(prefix: str) -> bool:
    """Return whether a prefix, relative to its namespace, names tokens instead of the leases of secrets."""
    return prefix.split("/")[0] == "auth"


async def revoke_tokens(ctx: HandlerContext, txn: Transaction, prefix: str) -> Response:
    """Revoke the tokens created under a path prefix in the request's namespace. Count them if there are few."""
    mounts = await mounts_under(txn, ctx.scope.path + prefix) if "/" in prefix else {}
    canonical = [revoked_prefixes.canonical_path(uuid, inner) for uuid, inner in mounts.items()]
    view = txn.view(tokens_prefix(ctx.scope))
    before = await revoked_prefixes.load(view)
    revoked = before.adding(prefix, canonical)
    revoked_prefixes.save(view, revoked)
    txn.view(LEASES_PREFIX).put(f"{_PENDING}/{_name(ctx.scope)}", ctx.scope.path.encode())
    found = await find_tokens(txn, ctx.scope, lambda entry: revoked.covers(entry) and not before.covers(entry))
    global_count = await txn.unchecked(global_store.count_below(txn, ctx.scope, prefix))
    response = Response() if found is None else count_response(len(found) + (global_count or 0))
    if global_count is not None:
        return msgspec.structs.replace(response, follow_up=partial(_revoke_global_keys, ctx.scope))
    return response


async def _revoke_global_keys(scope: Scope, commit: Commit) -> Sequence[str]:
    """Revoke the replicated keys in a separate write, so that a secondary needs no primary to revoke its own tokens."""
    try:
        await commit(partial(global_store.revoke_all, scope=scope))
    except (Conflict, OutcomeUnknown, Unavailable) as error:
        raise FollowUpFailed(
            f"this cluster's tokens are revoked, but access keys with all_regions may still be valid ({error.reason}):"
            " repeat the request at the primary"
        ) from None
    return ()


async def run_step(txn: Transaction) -> bool:
    """Delete the revoked tokens in one page. Return whether there was any work."""
    if await token_prefix_scan.run_step(txn):
        return True
    view = txn.view(LEASES_PREFIX)
    stored = decode_record(await view.get(_CURSOR), _Cursor, "the cursor of the token cleanup")
    cursor = stored or _Cursor()
    if not cursor.generation:  # take the namespaces in turn
        names = await view.list(_PENDING, after=cursor.name, limit=1) or await view.list(_PENDING, limit=1)
        if not names:
            if stored is not None:
                view.delete(_CURSOR)
            return stored is not None
        cursor = _Cursor(name=names[0])
    view.put(_CURSOR, msgspec.msgpack.encode(await _clean_page(txn, view, cursor)))
    return True


async def _clean_page(txn: Transaction, view: StorageView, cursor: _Cursor) -> _Cursor:
    pending = f"{_PENDING}/{cursor.name}"
    path = await txn.unchecked(view.get(pending))
    scope = None if path is None else (await stored_namespaces(txn)).scope(path.decode())
    if scope is None or _name(scope) != cursor.name:  # the namespace was deleted, with its tokens
        view.delete(pending)
        return _Cursor(name=cursor.name)
    tokens = txn.view(tokens_prefix(scope))
    revoked = await txn.unchecked(revoked_prefixes.load(tokens))  # further revocations must not delay the scan
    generation = cursor.generation or revoked.generation
    _, after = await revoke_page(txn, scope, cursor.after, revoked.covers)
    if after:
        return _Cursor(name=cursor.name, generation=generation, after=after)
    remaining = (await revoked_prefixes.load(tokens)).after(generation)
    revoked_prefixes.save(tokens, remaining)
    if not remaining.prefixes:
        view.delete(pending)
    return _Cursor(name=cursor.name)


def _name(scope: Scope) -> str:
    return scope.uuid or scope.id
