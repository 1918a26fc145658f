"""The leader's OIDC maintenance: rotates signing keys on schedule and deletes expired authorization codes."""

import asyncio
from collections.abc import Callable
from datetime import datetime, timedelta

import msgspec

from holdfast.common.clock import is_ahead
from holdfast.core.identity.oidc import retention, signing
from holdfast.core.identity.oidc.provider import CODE_S, codes_prefix
from holdfast.core.identity.oidc.records import Code, Store, decode
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin.names import all_names
from holdfast.storage.transaction import Transaction


async def tidy(
    txn: Transaction,
    scope: Scope,
    now: datetime,
    random_bytes: Callable[[int], bytes],
    *,
    limit: int,
    shared: bool = True,
) -> int:
    """Rotate a namespace's due keys and delete up to `limit` expired codes. Return the number of codes deleted.

    shared: whether this cluster rotates the keys, which are replicated.
    """
    store = Store(txn.view(scope.shared()))
    ttls = None
    for name in await all_names(store.view, "key") if shared else ():
        key = await store.key(name)
        if key is not None and is_ahead(key.rotated.timestamp(), now.timestamp()):
            store.put(f"key/{name}", msgspec.structs.replace(key, rotated=now))
        elif key is not None and now >= key.rotated + timedelta(seconds=key.rotation_s):
            if ttls is None:
                ttls = await retention.find_longest_ttls(store)
            until = retention.published_until(key, ttls.get(name, 0), now)
            store.put(f"key/{name}", await signing.rotate(key, asyncio.to_thread, random_bytes, now, until))
    view, removed = txn.view(codes_prefix(scope)), 0
    for name in await view.list("", limit=10 * limit):
        record = await view.get(name)
        if record is not None and now >= decode(record, Code).created + timedelta(seconds=CODE_S):
            view.delete(name)
            removed += 1
            if removed >= limit:
                break
    return removed
