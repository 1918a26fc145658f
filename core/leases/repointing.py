"""Lists the leases of a connection that is pointed at another server.

They are revoked at the new address, which is right if the server has only moved. Otherwise their accounts remain, and
only the operator knows which is the case. So each cluster adds its own leases to the list of what was left in place.

previous-servers/<n>         in the mount: a `Repointing`, retained like a deleted connection
local/repointed/<UUID>.<n>   how far this cluster has listed its leases
"""

import re
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.common import json_codec
from holdfast.core.leases import store
from holdfast.core.plugin import StorageView, records
from holdfast.core.plugin.helpers import deleted_connections, left_in_place
from holdfast.core.plugin.helpers.deleted_connections import LOCAL_INDEX, SHARED_INDEX, Retention
from holdfast.core.plugin.internal.replicas import is_served_elsewhere
from holdfast.core.plugin.names import all_names, paced
from holdfast.storage.decoding import FORMAT
from holdfast.storage.inconsistency import isolated
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View, transaction_of

PAGE = 500

_FOLDER = "previous-servers"
_PROGRESS = "local/repointed"

_WARNING = (
    "the address has changed, and earlier leases will be revoked at the new one. If that is another server, their"
    " accounts remain at the previous one: `holdfast read sys/leases/obligations` lists them in each cluster"
)


class Repointing(msgspec.Struct, frozen=True, kw_only=True):
    """A change of a connection's address."""

    previous: str
    """The previous server. `save` removes a URL's credentials."""
    account_fields: tuple[tuple[str | int, ...], ...] = (("username",),)
    """The paths in a lease's private data at which the name of its account may be."""
    selector: dict[str, str] = {}
    """What the private data of the connection's leases contains."""
    format: int = FORMAT

    async def warn(self, view: StorageView) -> tuple[str, ...]:
        """Return a warning, unless the connection is known to have no lease."""
        if not isinstance(view, View):  # there are no leases outside a node
            return ()
        txn = transaction_of(view)
        leases, after = await txn.unchecked(_read_page(txn, view.prefix.rpartition("/")[2], ""))
        has_lease = any(self.selector.items() <= private.items() for private in leases.values())
        return (_WARNING,) if has_lease or after or await is_served_elsewhere(view) else ()

    async def save(self, view: StorageView) -> None:
        """Record the change, and list the first leases. Garbage collection lists the others."""
        if isinstance(view, View):
            retention = await deleted_connections.retain_in(view, _FOLDER, self.selector)
            txn = transaction_of(view)
            change = msgspec.structs.replace(self, previous=re.sub(r"(?<=://)[^/]*@", "", self.previous))
            records.save(txn, retention.path, change)
            await _list_page(txn, retention, change, "")


class _Progress(msgspec.Struct, frozen=True, kw_only=True):
    after: str
    """Empty once all leases are listed."""
    format: int = FORMAT


async def list_next_page(txn: Transaction) -> bool:
    """List a page of the leases of one repointed connection. Return whether anything was written."""
    obsolete = set(await txn.unchecked(all_names(txn, _PROGRESS)))
    for index in (SHARED_INDEX, LOCAL_INDEX):
        async for name in paced(await txn.unchecked(all_names(txn, index))):
            obsolete.discard(name)
            async with isolated(txn):
                if await _continue_listing(txn, index, name):
                    return True
    for name in obsolete:
        txn.delete(f"{_PROGRESS}/{name}")
    return bool(obsolete)


async def _continue_listing(txn: Transaction, index: str, name: str) -> bool:
    retention = await txn.unchecked(records.find(txn, f"{index}/{name}", Retention))
    if retention is None or not retention.path.endswith(f"/{retention.mount}/{_FOLDER}/{retention.number}"):
        return False
    progress = await txn.unchecked(records.find(txn, f"{_PROGRESS}/{name}", _Progress))
    if progress is not None and not progress.after:
        return False
    change = await txn.unchecked(records.find(txn, retention.path, Repointing))
    if change is not None:
        await _list_page(txn, retention, change, progress.after if progress else "")
    return change is not None


async def _list_page(txn: Transaction, retention: Retention, change: Repointing, after: str) -> None:
    leases, after = await txn.unchecked(_read_page(txn, retention.mount, after))
    objects = [
        f"the account {account} of the lease {lease_id}, issued before its connection left {change.previous}"
        for lease_id, private in leases.items()
        if retention.is_needed_by(private) and (account := _find_account(change, private))
    ]
    mount_prefix = retention.path.rsplit("/", 2)[0]
    await left_in_place.note_by_prefix(txn, mount_prefix, objects)
    records.save(txn, f"{_PROGRESS}/{retention.mount}.{retention.number}", _Progress(after=after))


async def has_leased_user(view: StorageView, username: str) -> bool:
    """Return whether one of a mount's leases in this cluster has this user. It may read all of them."""
    if not isinstance(view, View):  # there are no leases outside a node
        return False
    txn = transaction_of(view)
    after = ""
    while True:
        leases, after = await txn.unchecked(_read_page(txn, view.prefix.rpartition("/")[2], after))
        is_found = any(private.get("username") == username for private in leases.values())
        if is_found or not after:
            return is_found


async def _read_page(txn: Transaction, mount: str, after: str) -> tuple[dict[str, Mapping[str, Any]], str]:
    """Return the private data of some of a mount's leases by ID, and the next position, which is empty at the end."""
    view = txn.view(store.LEASES_PREFIX)
    refs = await view.list(f"mount/{mount}", after=after, limit=PAGE)
    leases = {}
    async for ref in paced(refs):
        async with isolated(txn):
            lease_id = await store.read_index(view, f"mount/{mount}/{ref}")
            if lease_id is not None and (entry := await store.load(view, lease_id)) is not None:
                leases[lease_id] = json_codec.loads(entry.private)
    return leases, refs[-1] if len(refs) == PAGE else ""


def _find_account(change: Repointing, private: Mapping[str, Any]) -> str:
    for path in change.account_fields:
        value: Any = private
        try:
            for key in path:
                value = value[key]
        except LookupError:
            continue
        return str(value)
    return ""
