"""The changes that a restore undid, and that only an operator can repeat. They hold no value.

Each record is an `UndoneChange`:

local/restore/undone-removal/<digest>  a mount or namespace that had been removed as a whole
local/restore/undone-access/<digest>   a change of who may log in, or of what they may do or receive
local/restore/undone-other/<digest>    any other change
"""

import enum
import hashlib
from datetime import datetime

import msgspec

from holdfast.core.identity import deleted_entities, removed_people
from holdfast.core.identity.directory import Directory
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import TABLE_PATH, stored_namespaces
from holdfast.core.plugin import Operation, StorageView
from holdfast.core.recovery.restore.records import PREFIX
from holdfast.core.recovery.restore.rewound import digest_value
from holdfast.storage.decoding import FORMAT
from holdfast.storage.transaction import Transaction

WHOLE_REMOVALS = "undone-removal"
ACCESS_CHANGES = "undone-access"
OTHER_CHANGES = "undone-other"

UNDONE_FOLDERS = (WHOLE_REMOVALS, ACCESS_CHANGES, OTHER_CHANGES)
"""In the order of the report."""

ABSENT = digest_value(None)

UNKNOWN = b"unknown"
"""Stands for the digest of an object whose main record does not show the change. It equals no other."""


class Effect(enum.StrEnum):
    """What the restore did to an object."""

    REVIVED = enum.auto()
    REWOUND = enum.auto()
    REMOVED = enum.auto()


class UndoneChange(msgspec.Struct, frozen=True, kw_only=True):
    """An object in which the restored state differs from the history that clients last wrote."""

    kind: str
    path: str
    """Its API path, from the root namespace. That of a mount or namespace is the prefix of its contents."""
    name: str = ""
    """What people call it, if its path has only IDs."""
    lookup: tuple[Operation, str]
    """The request that returns it."""
    record: str
    """The storage path of its main record, or of the table that has it."""
    entry: str = ""
    """The UUID of a mount or namespace."""
    affects_access: bool
    real: bytes = UNKNOWN
    """The digest of its record as clients left it."""
    restored: bytes = b""
    """The digest of its record as the restore left it."""
    was_disabled: bool = False
    """Whether it is an entity that the restore enabled, or whose person's removal it undid."""
    found: datetime | None = None
    """For a mount or namespace: when the restore compared it."""
    format: int = FORMAT

    @property
    def effect(self) -> Effect:
        """What the restore did."""
        if self.real == ABSENT or self.was_disabled:
            return Effect.REVIVED
        return Effect.REMOVED if self.restored == ABSENT and self.real != UNKNOWN else Effect.REWOUND

    @property
    def is_whole_removal(self) -> bool:
        """Whether it is a mount or namespace that the restore brought back with all its contents."""
        return bool(self.entry) and self.effect is Effect.REVIVED

    @property
    def has_uncompared_contents(self) -> bool:
        """Whether it is a mount or namespace that one restore removed, and another brought back from before that."""
        return bool(self.entry) and self.real == UNKNOWN

    def locate(self, txn: Transaction) -> str:
        """Return where it is stored. Clients see the digest, so it is salted with an encrypted name."""
        folder = ACCESS_CHANGES if self.affects_access else OTHER_CHANGES
        digest = hashlib.sha256(txn.physical(self.record) + self.entry.encode()).hexdigest()[:32]
        return f"{PREFIX}/{WHOLE_REMOVALS if self.is_whole_removal else folder}/{digest}"

    async def read_digest(self, txn: Transaction) -> bytes:
        """Return the digest of the object's record in a state. Raises BadRecord."""
        if not self.entry:
            return digest_value(await txn.get(self.record))
        namespaces = await stored_namespaces(txn)
        if self.record == TABLE_PATH:
            path = namespaces.paths_by_uuid.get(self.entry)
            return ABSENT if path is None else _digest_entry(path, namespaces.by_path[path])
        table = await find_mount_table(txn, namespaces.locate("", self.path).scope)
        if table is None or (path := table.path_by_uuid.get(self.entry)) is None:
            return ABSENT
        return _digest_entry(path, msgspec.structs.replace(table.mounts[path], unused=False))

    async def is_open(self, txn: Transaction) -> bool:
        """Return False once the change is known to have been repeated. Another write to the object proves nothing."""
        if self.was_disabled:
            return not await self.is_shut_out(txn)
        current = await self.read_digest(txn)
        if self.effect is Effect.REMOVED:
            return current == ABSENT and not await self._has_successor(txn)
        is_deleted = current == ABSENT and self.restored != ABSENT
        return not is_deleted and current != self.real

    async def is_shut_out(self, txn: Transaction) -> bool:
        """Return whether an entity's person cannot log in. Deleting it is not enough: a login creates another."""
        view, entity_id = self._locate_entity(txn)
        if (entity := await Directory(view).moved(entity_id)) is not None:
            return entity.disabled or entity.removed
        return await removed_people.load(view, entity_id) is not None

    async def has_person(self, txn: Transaction) -> bool:
        """Return whether `person remove` would find the entity's ID. It also finds a deleted one."""
        view, entity_id = self._locate_entity(txn)
        return (await Directory(view).moved(entity_id) or await deleted_entities.load(view, entity_id)) is not None

    def _locate_entity(self, txn: Transaction) -> tuple[StorageView, str]:
        """Return an entity's identity store, and its ID. The record is the entity's, or its removal's."""
        prefix, _, entity_id = self.record.rsplit("/", 2)
        return txn.view(prefix), entity_id

    async def _has_successor(self, txn: Transaction) -> bool:
        """Return whether another mount or namespace has the path of a removed one."""
        if not self.entry:
            return False
        place = (await stored_namespaces(txn)).locate("", self.path)
        table = await find_mount_table(txn, place.scope)
        return not place.path or (table is not None and place.path in table.mounts)


def _digest_entry(path: str, entry: msgspec.Struct) -> bytes:
    return digest_value(msgspec.msgpack.encode((path, entry), order="deterministic"))
