"""Moves the obligations of a removed mount into the revocation queue.

Each becomes a lease that is already marked. Like any other, it is retried and reported, keeps the mount's credentials
from garbage collection, survives a restore, and can be discarded by force.
"""

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial

import msgspec

from holdfast.core.leases import store, tombstones
from holdfast.core.leases.entries import OBLIGATION_TYPE, LeaseEntry, LeaseState
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import ROOT, scope_of_local
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Engine, StorageView
from holdfast.core.plugin.helpers import left_in_place
from holdfast.core.plugin.internal.error_kinds import EXPLAINED
from holdfast.core.plugin.internal.hooks import Hooks, hooks_by_type
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.names import paced, scan
from holdfast.core.plugin.obligations import FOLDER, Obligation, find_obligation
from holdfast.core.plugin.removals import Removal, Removals, RemovalWaits
from holdfast.core.tokens import tokens_prefix
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.transaction import Transaction

_WRITTEN_BYTES_MAX = 256 * 1024
"""The size after which a transaction leaves further obligations to a later one."""


class KeptObligation(msgspec.Struct, frozen=True, kw_only=True):
    """The private data of such a lease."""

    name: str
    mount_path: str
    obligation: Obligation
    """A copy, because a failover may lose the record in the mount."""


def lease_hooks(engines: Mapping[str, Engine], methods: Mapping[str, Engine]) -> Mapping[str, Hooks]:
    """Return the hooks for each `LeaseEntry.mount_type`."""
    by_type = hooks_by_type(engines)
    plugins = (*by_type.values(), *hooks_by_type(methods).values())
    removals = {hooks.removals.store.plugin: hooks.removals for hooks in plugins if hooks.removals is not None}
    return {**by_type, OBLIGATION_TYPE: Hooks(revoke=partial(_fulfill, removals))}


async def _fulfill(plugins: Mapping[str, Removals], context: LeaseContext, view: StorageView) -> None:
    kept = msgspec.convert(context.private, KeptObligation)
    removals = plugins.get(kept.obligation.plugin)
    if removals is None:
        raise FailedPrecondition(f"this node lacks the plugin {kept.obligation.plugin}", details=EXPLAINED)
    removal = Removal(
        name=kept.name,
        obligation=await find_obligation(view, kept.name) or kept.obligation,
        now=context.now,
        removed_mount=kept.mount_path,
    )
    error = await removals.attempt(removal, view)
    if isinstance(error, RemovalWaits):
        raise error
    if error is not None:
        raise FailedPrecondition(error.message, details=EXPLAINED)


async def keep_all(txn: Transaction, prefix: str, mount_path: str = "") -> bool:
    """Queue the obligations of the removed mount at a storage prefix, and return whether it has any."""
    has_any = False
    names = [name async for name in scan(txn, f"{prefix}/{FOLDER}") if not name.endswith("/")]
    if names and not mount_path:
        mount_path = await _former_path(txn, prefix)
    async for name in paced(names):
        has_any = await hand_over(txn, prefix, mount_path, name) or has_any
    return has_any


async def _former_path(txn: Transaction, prefix: str) -> str:
    for tombstone in await tombstones.load_all(txn, [prefix]):
        return tombstone.path
    return await namespace_path(txn, scope_of_local(prefix).uuid) + prefix.rpartition("/")[2] + "/"


async def namespace_path(txn: Transaction, uuid: str) -> str:
    """Return the path of a namespace. A deleted one is named by its UUID."""
    return next((scope.path for scope in (await stored_namespaces(txn)).scopes() if scope.uuid == uuid), f"{uuid}/")


async def hand_over(txn: Transaction, prefix: str, mount_path: str, name: str) -> bool:
    """Queue one obligation, unless it is queued. Return False if it is missing or unreadable."""
    uuid = prefix.rpartition("/")[2]
    ref = obligation_id(uuid, name)
    index = f"{LEASES_PREFIX}/mount/{uuid}/{ref}"
    if txn.written_bytes > _WRITTEN_BYTES_MAX or await txn.unchecked(txn.probe(index)):
        return True
    obligation = None
    with suppress(BadRecord):
        obligation = await find_obligation(txn.view(prefix), name)
    if obligation is None:
        return False
    due = datetime.fromtimestamp(obligation.due, UTC)
    entry = LeaseEntry(
        id=f"{mount_path}obligations/{ref}",
        issued=due,
        ttl_s=0,
        first_ttl_s=0,
        max_ttl_s=0,
        due=due,
        mount=uuid,
        mount_type=OBLIGATION_TYPE,
        mount_path=mount_path,
        mount_view=prefix,
        tokens=tokens_prefix(ROOT),
        renewable=False,
        private=msgspec.json.encode(KeptObligation(name=name, mount_path=mount_path, obligation=obligation)),
        state=LeaseState.REVOKING,
        problem=obligation.problem,
    )
    if await txn.get(index) is None:
        store.add(txn.view(LEASES_PREFIX), entry)
    return True


def obligation_id(mount_uuid: str, name: str) -> str:
    """Return the ID that operators see. It is also the last segment of the lease's ID."""
    return hashlib.sha256(f"{mount_uuid}/{name}".encode()).hexdigest()[:32]


def find_kept(entry: LeaseEntry) -> KeptObligation | None:
    """Return the obligation of a lease, or None for the lease of a secret."""
    return msgspec.json.decode(entry.private, type=KeptObligation) if entry.mount_type == OBLIGATION_TYPE else None


def abandon(txn: Transaction, entry: LeaseEntry) -> None:
    """Give up the obligation of a lease that is removed by force, if it has one."""
    if (kept := find_kept(entry)) is not None:
        txn.delete(f"{entry.mount_view}/{FOLDER}/{kept.name}")
        left_in_place.note(txn, kept.mount_path, [kept.obligation.description])
