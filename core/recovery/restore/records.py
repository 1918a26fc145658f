"""What a restore leaves to be repaired. The records are under `local/restore/`.

root/<digest>      a root credential (`ChangedPassword`)
password/<digest>  any other password (`ChangedPassword`)
lease/<ref>        the ID of a lease that the snapshot lacked
mount/<uuid>       storage that is retained for such leases (`RetainedMount`)
removal/<uuid>     an unfinished removal whose replaced settings were not kept (`ChangedRemoval`)
copy/<uuid>/       a mount's replaced storage, if the snapshot's cannot revoke them
"""

import hashlib
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.core.mounts.table import Kind, find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Engine, records
from holdfast.core.plugin.attention import Subject
from holdfast.core.plugin.external_state import RotatedRecords
from holdfast.core.plugin.internal.hooks import NO_HOOKS, Hooks, hooks_by_type
from holdfast.storage.decoding import FORMAT
from holdfast.storage.transaction import Transaction

PREFIX = "local/restore"

ROOTS = "root"
PASSWORDS = "password"
LEASES = "lease"
MOUNTS = "mount"
REMOVALS = "removal"
COPIES = "copy"
DIFFERENCES = "difference"
"""See `differences.py`."""

FOLDERS = (ROOTS, PASSWORDS, LEASES, MOUNTS, REMOVALS)
"""In the order of their repair, because the other steps log in with the root credentials."""


class MountRef(msgspec.Struct, frozen=True, kw_only=True):
    """A mount, which may not exist any more."""

    prefix: str
    """Its storage prefix."""
    kind: Kind
    type: str
    path: str
    """From the root namespace, at the time of the restore."""

    @property
    def uuid(self) -> str:
        """The mount's UUID."""
        return self.prefix.rpartition("/")[2]

    async def find_path(self, txn: Transaction) -> str | None:
        """Return the current path from the root namespace, or None if the mount does not exist."""
        scope = (await stored_namespaces(txn)).locate("", self.path).scope
        table = await find_mount_table(txn, scope)
        path = None if table is None else table.path_by_uuid.get(self.uuid)
        return None if path is None else scope.path + path


class RetainedMount(msgspec.Struct, frozen=True, kw_only=True):
    """Storage that no mount table lists, and that serves only to revoke leases."""

    mount: MountRef
    format: int = FORMAT


class ChangedRemoval(msgspec.Struct, frozen=True, kw_only=True):
    """A removed mount whose restored settings may not revoke the leases of performance secondaries."""

    mount: MountRef
    format: int = FORMAT


class ChangedPassword(msgspec.Struct, frozen=True, kw_only=True):
    """An account whose password the snapshot lacks, or may lack."""

    mount: MountRef
    folder: str
    """The `RotatedRecords.path`."""
    name: str
    subject: Subject
    newer: bytes | None
    """The account's record in the replaced state; None if it was deleted, or if the server rejected its password."""
    restored: bytes | None = None
    """The `fingerprint` of the record that the restore or a repair left; None if the snapshot lacks the mount."""
    is_uncertain: bool = False
    """Whether `newer` is from the remaining storage of a removed mount, which an earlier restore may have rewound."""
    format: int = FORMAT

    @property
    def path(self) -> str:
        """The storage path of the account's record."""
        return f"{self.mount.prefix}/{self.folder}{self.name}"

    def __repr__(self) -> str:
        return "<ChangedPassword>"


def fingerprint(declared: RotatedRecords[Any], record: Any) -> bytes:
    """Return a value that changes when a record is created, is deleted or gets another account or password."""
    if record is None:
        return b""
    return hashlib.sha256(msgspec.msgpack.encode((declared.account(record), declared.password(record)))).digest()


class Declarations:
    """What the plugins declare about their external systems."""

    def __init__(self, engines: Mapping[str, Engine], methods: Mapping[str, Engine]) -> None:
        self.engines = hooks_by_type(engines)
        self._methods = hooks_by_type(methods)

    def hooks(self, mount: MountRef) -> Hooks:
        """Return the hooks of a mount's plugin."""
        return (self.engines if mount.kind is Kind.SECRET else self._methods).get(mount.type, NO_HOOKS)

    def revokes_externally(self, mount: MountRef) -> bool:
        """Return whether a mount's leases may have credentials in an external system."""
        if mount.kind is not Kind.SECRET:
            return False
        hooks = self.engines.get(mount.type)
        return hooks is None or (hooks.revoke is not None and not hooks.revokes_in_view)

    def find(self, change: ChangedPassword) -> RotatedRecords[Any] | None:
        """Return the declaration of a changed record, or None if this node lacks its plugin."""
        rotated = self.hooks(change.mount).external_state.rotated
        return next((declared for declared in rotated if declared.path == change.folder), None)

    async def is_open(self, txn: Transaction, change: ChangedPassword) -> bool:
        """Return False if a rotation or an operator has replaced the restored password."""
        declared = self.find(change)
        if change.restored is None:
            return await change.mount.find_path(txn) is None  # replication can bring the mount back
        if declared is None:
            return True
        return fingerprint(declared, await records.find(txn, change.path, declared.record_type)) == change.restored
