"""Finds the token of an audit entry, which shows only the hash of its accessor.

No index has these hashes, because it would cost every login a write. The search reads every token of a namespace.
"""

import asyncio

from holdfast.core.audit.hashing import KEY_PATH, Hasher
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import StorageView
from holdfast.core.tokens import global_store, store
from holdfast.core.tokens.tidy import page
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.transaction import Transaction


async def find_accessor(txn: Transaction, scope: Scope, hashed: str) -> str | None:
    """Return the accessor of a namespace's token, valid or not, that has this hash in the audit log.

    Nothing becomes a precondition, so that logins and renewals cannot make a revocation conflict.
    """
    hasher = await txn.parsed(KEY_PATH, Hasher.load)
    for view in (txn.view(store.tokens_prefix(scope)), global_store.view_of(txn, scope)):
        after = ""
        while True:
            accessors, after = await txn.unchecked(_read_page(view, after))
            if found := next((accessor for accessor in accessors if hasher.hash(accessor) == hashed), None):
                return found
            if not after:
                break
    return None


async def scope_of_hashed_accessor(txn: Transaction, hashed: str, *, requested: Scope, caller: Scope) -> Scope:
    """Return the namespace, at or below the caller's, of the token whose accessor has a hash; else the requested one.

    The requested one is not searched, because the handler does that.
    """
    for scope in (await stored_namespaces(txn)).subtree(caller, first=requested):
        if scope != requested and await find_accessor(txn, scope, hashed) is not None:
            return scope
    return requested


async def _read_page(view: StorageView, after: str) -> tuple[list[str], str]:
    """Return the accessors in a page of tokens, and the next cursor, which is "" at the end."""
    hashes, after = await page(view, after)
    await asyncio.sleep(0)
    accessors = []
    for name in hashes:
        try:
            entry = await store.entry_at(view, name)
        except BadRecord:  # that token cannot authenticate, and must not prevent the revocation of another
            continue
        if entry is not None:
            accessors.append(entry.accessor)
    return accessors, after
