"""Describes what a restore left to be repaired, for `sys/attention` and `sys/restore-repair`."""

import enum
from collections.abc import AsyncIterator, Sequence
from datetime import datetime, timedelta
from functools import partial
from typing import NamedTuple

from holdfast.cluster.snapshot.amendments import UNCOMPARED_KEY
from holdfast.core.leases import store
from holdfast.core.leases.after_rollback import name_credential
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.mounts.table import Kind as MountKind
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Operation, StorageView, records
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.names import paced, scan
from holdfast.core.recovery.restore.comparison import record_names
from holdfast.core.recovery.restore.difference_repair import evaluate, listing_context
from holdfast.core.recovery.restore.records import (
    DIFFERENCES,
    FOLDERS,
    LEASES,
    MOUNTS,
    PREFIX,
    REMOVALS,
    ChangedPassword,
    ChangedRemoval,
    Declarations,
    MountRef,
    RetainedMount,
    fingerprint,
)
from holdfast.core.recovery.restore.rotation_holds import find_any_hold
from holdfast.core.recovery.restore.undone import ACCESS_CHANGES
from holdfast.core.recovery.restore.undone_report import has_revived_access
from holdfast.storage.transaction import Transaction

UNCOMPARED = "uncompared"
"""The ID of the finding that the replaced state could not be read."""

_UNCOMPARED_DETAIL = (
    "the restore could not read what was issued or rotated after the snapshot: check the external system's users and"
    " passwords"
)
_CHANGED_REMOVAL_DETAIL = (
    "a restore lost settings that its removal may need: check in the external systems that its credentials were"
    " revoked, including those of performance secondaries"
)
_NOT_KEPT_DETAIL = (
    "it was rotated after the snapshot, and only the safety copy has that value: for a KV secret, run `holdfast kv"
    " restore -snapshot=SAFETY_COPY_FILE` with the time of the restore as -at, and dismiss the finding"
)
_COMMAND = "`holdfast operator raft snapshot repair`"


class Action(enum.StrEnum):
    """What the repair does about a finding."""

    REVOKE = enum.auto()
    ADOPT = enum.auto()
    RECREATE = enum.auto()
    ROTATE = enum.auto()
    VERIFY = enum.auto()
    REMOVE = enum.auto()
    MANUAL = enum.auto()
    """An operator must act, or dismiss the finding."""


class Finding(NamedTuple):
    """Something to be repaired. The subject's paths begin at the root namespace."""

    subject: Subject
    action: Action
    detail: str


def attention_checks(plugins: Declarations, txn: Transaction) -> Sequence[RecordCheck]:
    """Return the checks of the records below `PREFIX`."""

    async def inspect(folder: str, _context: AttentionContext, _view: StorageView, name: str) -> AsyncIterator[Item]:
        if finding := await load_finding(plugins, txn, f"{folder}/{name}"):
            yield Item(finding.subject, Reason.RESTORED, detail=f"{finding.detail}; see {_COMMAND}")

    async def inspect_mounts(_context: AttentionContext, _view: StorageView, _name: str) -> AsyncIterator[Item]:
        for mount in await _uncompared_mounts(plugins, txn):
            yield Item(
                await _mount_subject(txn, mount), Reason.RESTORED, detail=f"{_UNCOMPARED_DETAIL}; see {_COMMAND}"
            )

    async def inspect_differences(context: AttentionContext, _view: StorageView, _name: str) -> AsyncIterator[Item]:
        async for digest in scan(txn, f"{PREFIX}/{DIFFERENCES}"):
            evaluation = await txn.unchecked(evaluate(plugins, listing_context(context.now), digest, txn))
            if evaluation is not None and evaluation.plan.remaining:
                detail = "a restore removed later keys, or revived keys or credentials"
                if until := await txn.unchecked(find_any_hold(txn, context.now)):
                    detail += (
                        f". Keys with later versions do not rotate or renew by themselves until {until.isoformat()}"
                    )
                detail += f"; see {_COMMAND}"
                yield Item(Subject.singleton(Kind.KEY, "sys/restore-repair"), Reason.RESTORED, detail=detail)
                return

    async def inspect_access(_context: AttentionContext, _view: StorageView, _name: str) -> AsyncIterator[Item]:
        if await has_revived_access(txn):
            detail = f"a restore undid changes of users, entities, policies or subscriptions; see {_COMMAND}"
            yield Item(Subject.singleton(Kind.TASK, "sys/restore-repair"), Reason.RESTORED, detail=detail)

    checks = [RecordCheck(f"{folder}/", partial(inspect, folder)) for folder in FOLDERS]
    return [
        *checks,
        RecordCheck(UNCOMPARED, inspect_mounts),
        RecordCheck(DIFFERENCES, inspect_differences),
        RecordCheck(ACCESS_CHANGES, inspect_access),
    ]


async def load_finding(plugins: Declarations, txn: Transaction, finding_id: str) -> Finding | None:
    """Return the finding at a path below `PREFIX`, or None if nothing remains to be done. Raises BadRecord."""
    folder = finding_id.partition("/")[0]
    if folder == UNCOMPARED:
        subject = Subject.singleton(Kind.MOUNT, "sys/mounts")
        return Finding(subject, Action.MANUAL, _UNCOMPARED_DETAIL) if await _uncompared_mounts(plugins, txn) else None
    if folder == LEASES:
        lease = await load_lease(txn, finding_id)
        if lease is None:
            return None
        detail = f"{name_credential(lease) or 'the credential'} was issued after the snapshot"
        return Finding(await lease_subject(txn, lease), Action.REVOKE, detail)
    if folder == MOUNTS:
        retained = await records.find(txn, f"{PREFIX}/{finding_id}", RetainedMount)
        if retained is None or await retained.mount.find_path(txn):
            return None
        detail = "settings from after the snapshot are retained to revoke the leases that they issued"
        return Finding(await _mount_subject(txn, retained.mount), Action.REMOVE, detail)
    if folder == REMOVALS:
        removal = await records.find(txn, f"{PREFIX}/{finding_id}", ChangedRemoval)
        if removal is None:
            return None
        return Finding(await _mount_subject(txn, removal.mount), Action.MANUAL, _CHANGED_REMOVAL_DETAIL)
    change = await records.find(txn, f"{PREFIX}/{finding_id}", ChangedPassword)
    if change is None or not await plugins.is_open(txn, change):
        return None
    base = await change.mount.find_path(txn) or change.mount.path
    operation, revealing_path = change.subject.revealed_by
    subject = Subject(change.subject.kind, base + change.subject.path, (operation, base + revealing_path))
    return Finding(subject, *await _choose_action(plugins, txn, change))


async def load_lease(txn: Transaction, finding_id: str) -> LeaseEntry | None:
    """Return the lease of a finding, unless it has been revoked."""
    lease_id = await store.read_index(txn, f"{PREFIX}/{finding_id}")
    lease = None if lease_id is None else await store.load(txn.view(store.LEASES_PREFIX), lease_id)
    return lease if lease is not None and lease.is_outstanding() else None


async def lease_subject(txn: Transaction, lease: LeaseEntry) -> Subject:
    """Return a lease as the subject of an item."""
    folder = (await stored_namespaces(txn)).locate("", lease.id.rpartition("/")[0])
    return Subject(Kind.LEASE, lease.id, (Operation.LIST, f"{folder.scope.path}sys/leases/lookup/{folder.path}/"))


async def _mount_subject(txn: Transaction, mount: MountRef) -> Subject:
    place = (await stored_namespaces(txn)).locate("", mount.path)
    table = "sys/auth" if mount.kind is MountKind.AUTH else "sys/mounts"
    return Subject(Kind.MOUNT, mount.path, (Operation.READ, place.scope.path + table))


async def _choose_action(plugins: Declarations, txn: Transaction, change: ChangedPassword) -> tuple[Action, str]:
    declared = plugins.find(change)
    if declared is None:
        return Action.MANUAL, "its password changed after the snapshot, and this node lacks its plugin"
    reset = "if its password was rotated, reset that in the external system"
    mount_is_missing = Action.MANUAL, f"its mount no longer exists: {reset}"
    if change.newer is None:
        if await change.mount.find_path(txn) is None:
            return mount_is_missing
        detail = "it was deleted or replaced after the snapshot, so its password may be outdated"
        if declared.rotate is not None or declared.served is not None:
            return Action.ROTATE, "it was deleted, replaced or reset after the snapshot, so its password is unknown"
        if declared.verify is not None or declared.separate is not None:
            return Action.VERIFY, detail
        return Action.MANUAL, f"{detail}: test or replace it"
    newer = records.decoded(declared.record_type, change.newer)
    if declared.adopt is None and (declared.separate is None or declared.separate.list_candidates(newer) is None):
        return Action.MANUAL, _NOT_KEPT_DETAIL
    stored = None if change.restored is None else await records.find(txn, change.path, declared.record_type)
    if stored is None:
        if await change.mount.find_path(txn) is None:
            return mount_is_missing
        created = "it" if declared.separate is None else "its rotation"
        return Action.RECREATE, f"{created} was created after the snapshot"
    if declared.account(stored) != declared.account(newer):
        return Action.MANUAL, f"it used another account after the snapshot: {reset}"
    if declared.verify is None and fingerprint(declared, newer) == change.restored:
        return Action.ADOPT, "no login has confirmed its password"
    return Action.ADOPT, "its password changed after the snapshot"


async def _uncompared_mounts(plugins: Declarations, txn: Transaction) -> list[MountRef]:
    """Return the restored mounts that have an external system, if the replaced state could not be read."""
    marker = await txn.get_in_clear(UNCOMPARED_KEY)
    if marker is None:
        return []
    saved = datetime.fromisoformat(marker.decode()) + timedelta(seconds=1)  # the time may be rounded down
    found = []
    async for scope in paced((await stored_namespaces(txn)).scopes()):
        table = await find_mount_table(txn, scope)
        async for path, entry in paced(() if table is None else table.mounts.items()):
            mount = MountRef(prefix=entry.records(scope), kind=entry.kind, type=entry.type, path=scope.path + path)
            if await _has_external_system(plugins, txn, mount) and datetime.fromisoformat(entry.created) <= saved:
                found.append(mount)
    return found


async def _has_external_system(plugins: Declarations, txn: Transaction, mount: MountRef) -> bool:
    for declared in plugins.hooks(mount).external_state.rotated:
        if await anext(record_names(txn, mount, declared), None) is not None:
            return True
    return plugins.revokes_externally(mount)
