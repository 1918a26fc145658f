"""Turns the write of a record into events, or into a gap: a change to many secrets that no event describes."""

import hashlib
import uuid
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import islice
from typing import NamedTuple

from holdfast.cluster.raft.consensus import Transition
from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.scope import MOUNT_DATA, NAMESPACE_DATA, ROOT, Scope
from holdfast.core.mounts.table import MOUNTS_NAME, Kind, Mount, decode_if_present, find_mount_table
from holdfast.core.namespaces.table import TABLE_NAME, TABLE_PATH, Namespaces, stored_namespaces
from holdfast.core.watch.approval_events import describe_request
from holdfast.core.watch.events import APPROVAL_REQUEST, Describer, Event
from holdfast.core.wrapping.store import WRAPPING_FOLDER
from holdfast.storage.barrier import Barrier
from holdfast.storage.inconsistency import checked
from holdfast.storage.keyring import UnknownTerm
from holdfast.storage.keys import KeyClass, segment_at
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

_UNIQUE_BYTES = 40
"""The start of a stored record, which has its revision and its random nonce."""


class Gap(Redacted, frozen=True):
    """Secrets below a prefix have appeared, disappeared or moved without a write of their records."""

    namespace: str
    mount_path: str = ""
    """Empty for the whole namespace."""
    event_types: Sequence[str] = ()
    """Those of the mount; empty for the whole namespace."""

    def concerns(self, selects: Callable[[str], bool]) -> bool:
        """Return whether a subscriber may have missed something. selects: takes an event's type."""
        return not self.mount_path or any(map(selects, self.event_types))


class _Place(NamedTuple):
    """Where a mount's secrets are."""

    path: str
    version: str
    event_types: tuple[str, ...]


@dataclass(frozen=True, eq=False, repr=False)
class EventSource:
    """Reads transitions with the node's keys.

    barrier: returns the open barrier; raises Sealed.
    transaction: begins a transaction that uses the read caches.
    """

    describers: Sequence[Describer]
    barrier: Callable[[], Barrier]
    transaction: Callable[[], Transaction]
    runtime: Runtime

    @property
    def event_types(self) -> Sequence[str]:
        """The types of all events."""
        return list_event_types(self.describers)

    @cached_property
    def _folders(self) -> frozenset[str]:
        return frozenset(folder for describer in self.describers for folder in describer.folders)

    async def read(self, transition: Transition) -> Sequence[Event | Gap]:
        """Return what a write means to subscribers. Raises Sealed, Inconsistent, TornRead and UnknownTerm."""
        if transition.key.startswith(KeyClass.CLUSTER.value):
            return ()
        names = _open_names(self.barrier(), transition.key)
        namespace_uuid = ""
        if (folder := next(names, "")) == NAMESPACE_DATA:
            namespace_uuid = next(names, "")
            folder = next(names, "")
        if folder == MOUNT_DATA:
            mount_uuid = next(names, "")
            if (first := next(names, "")) not in self._folders:
                return ()
            txn = self.transaction()
            work = self._read_record(txn, transition, namespace_uuid, mount_uuid, "/".join((first, *names)))
            return await checked(txn, work, self.runtime.on_inconsistent)
        if _is_wrapping(transition.key, folder) and transition.before is None:
            txn = self.transaction()
            work = self._read_wrapped(txn, transition, namespace_uuid)
            return await checked(txn, work, self.runtime.on_inconsistent)
        if folder == "core" and len(list(islice(names, 2))) == 1:
            txn = self.transaction()
            return await checked(txn, self._read_table(txn, transition, namespace_uuid), self.runtime.on_inconsistent)
        return ()

    def may_concern(self, key: bytes) -> bool:
        """Return whether `read` could find anything in a write of a key. Raises Sealed."""
        if key.startswith(KeyClass.CLUSTER.value):
            return False
        names = _open_names(self.barrier(), key)
        if (folder := next(names, "")) == NAMESPACE_DATA:
            folder = next(islice(names, 1, None), "")
        if folder == MOUNT_DATA:
            return next(islice(names, 1, None), "") in self._folders
        return _is_wrapping(key, folder) or (folder == "core" and next(names, "") in (MOUNTS_NAME, TABLE_NAME))

    async def _read_wrapped(self, txn: Transaction, transition: Transition, namespace_uuid: str) -> Sequence[Event]:
        scope = await _find_scope(txn, namespace_uuid)
        _, record = await self._decrypt(transition)
        if scope is None or record is None:
            return ()
        return await describe_request(txn, scope, record, _derive_id(transition, 0), self.runtime.now())

    async def _read_record(
        self, txn: Transaction, transition: Transition, namespace_uuid: str, mount_uuid: str, record: str
    ) -> Sequence[Event]:
        """The mount is looked up in the current state. If it has changed since the write, a gap follows."""
        scope = await _find_scope(txn, namespace_uuid)
        table = None if scope is None else await find_mount_table(txn, scope)
        mount = None if table is None else table.by_uuid.get(mount_uuid)
        if scope is None or table is None or mount is None:
            return ()
        describer = self._find_describer(mount)
        if describer is None or record.partition("/")[0] not in describer.folders:
            return ()
        before, after = await self._decrypt(transition)
        if before == after:  # encrypted again, or sent again by a primary
            return ()
        now = self.runtime.now()
        version = describer.version(mount.options)
        mount_path = table.path_by_uuid[mount_uuid]
        return [
            Event(
                id=_derive_id(transition, number),
                time=now,
                type=event.type,
                namespace=scope.path,
                engine=mount.type,
                mount_path=mount_path,
                mount_accessor=mount.accessor,
                mount_version=version,
                path=mount_path + event.path,
                data_path=event.data_path and mount_path + event.data_path,
                details=event.details,
            )
            for number, event in enumerate(describer.describe(version, record, before, after, now))
        ]

    async def _read_table(self, txn: Transaction, transition: Transition, namespace_uuid: str) -> Sequence[Gap]:
        if transition.key == txn.physical(TABLE_PATH):
            return _compare_namespaces(*map(Namespaces.decode, await self._decrypt(transition)))
        scope = await _find_scope(txn, namespace_uuid)
        if scope is None or transition.key != txn.physical(scope.shared(MOUNTS_NAME)):
            return ()
        before, after = map(self._find_places, await self._decrypt(transition))
        changed = [mount_uuid for mount_uuid, place in before.items() if after.get(mount_uuid) != place]
        places = (table[mount_uuid] for mount_uuid in changed for table in (before, after) if mount_uuid in table)
        return [Gap(scope.path, path, types) for path, types in sorted({(one.path, one.event_types) for one in places})]

    def _find_places(self, record: bytes | None) -> dict[str, _Place]:
        """Return the place of each mount with events in a table, by UUID."""
        table = decode_if_present(record)
        return {
            mount.uuid: _Place(path, describer.version(mount.options), tuple(describer.event_types))
            for path, mount in ({} if table is None else table.mounts).items()
            if (describer := self._find_describer(mount)) is not None
        }

    def _find_describer(self, mount: Mount) -> Describer | None:
        return next((one for one in self.describers if mount.kind is Kind.SECRET and mount.type == one.engine), None)

    async def _decrypt(self, transition: Transition) -> list[bytes | None]:
        barrier = self.barrier()
        while True:
            try:
                return barrier.decrypt_all((transition.key,) * 2, transition.values())
            except UnknownTerm:
                if not await barrier.refresh():
                    raise


def list_event_types(describers: Sequence[Describer]) -> tuple[str, ...]:
    """Return the types of all events."""
    return *(event_type for describer in describers for event_type in describer.event_types), APPROVAL_REQUEST


def _is_wrapping(key: bytes, folder: str) -> bool:
    """Return whether a record holds a wrapped response or a pending request."""
    return folder == WRAPPING_FOLDER and key.startswith(KeyClass.LOCAL.value)


def _open_names(barrier: Barrier, key: bytes) -> Iterator[str]:
    """Yield the segments of a record's path after its class. Most callers need only the first, which are cached."""
    end = 1
    while end < len(key):
        segment = segment_at(key, end)
        yield barrier.open_segments(key[:end], (segment,))[0]
        end += len(segment)


async def _find_scope(txn: Transaction, namespace_uuid: str) -> Scope | None:
    if not namespace_uuid:
        return ROOT
    namespaces = await stored_namespaces(txn)
    path = namespaces.paths_by_uuid.get(namespace_uuid)
    return None if path is None else namespaces.scope(path)


def _compare_namespaces(before: Namespaces, after: Namespaces) -> Sequence[Gap]:
    """Return the namespaces that were deleted, locked or unlocked, with their descendants."""
    changed = tuple(path for path, entry in before.by_path.items() if after.by_path.get(path) != entry)
    return [Gap(path) for path in before.by_path if path.startswith(changed)]


def _derive_id(transition: Transition, number: int) -> str:
    parts = (transition.key, *((stored or b"")[:_UNIQUE_BYTES] for stored in (transition.before, transition.after)))
    return str(uuid.UUID(bytes=hashlib.sha256(repr((parts, number)).encode()).digest()[:16], version=4))
