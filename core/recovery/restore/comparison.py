"""Compares a snapshot with the state that it replaces, and returns the records to restore together with it."""

import hashlib
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from datetime import datetime
from typing import Any
from uuid import UUID

import msgspec
import structlog
from msgspec.structs import replace

from holdfast.cluster.snapshot.amendments import Kept
from holdfast.common import json_codec
from holdfast.core.leases import store, tombstones
from holdfast.core.leases.adoption import adopt_lease
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import MOUNT_DATA, Scope
from holdfast.core.mounts.table import BINARY_TYPE, Kind, MountTable, find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import attention, records
from holdfast.core.plugin.external_state import RotatedRecords, with_fields
from holdfast.core.plugin.helpers import deleted_connections, left_in_place
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.names import paced, scan
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.recovery.restore.difference_search import DifferenceSearch, State
from holdfast.core.recovery.restore.keeping import AmendedSnapshot
from holdfast.core.recovery.restore.lineage import Lineage, Position
from holdfast.core.recovery.restore.obligations import adopt_obligations, list_unmigrated, list_unrecorded
from holdfast.core.recovery.restore.past import Past
from holdfast.core.recovery.restore.records import (
    COPIES,
    LEASES,
    MOUNTS,
    PASSWORDS,
    PREFIX,
    REMOVALS,
    ROOTS,
    ChangedPassword,
    ChangedRemoval,
    Declarations,
    MountRef,
    RetainedMount,
    fingerprint,
)
from holdfast.core.recovery.restore.undone_coverage import LISTED_PATH, lists_all_changes
from holdfast.core.recovery.restore.undone_search import UndoneSearch
from holdfast.core.removal import records as removals
from holdfast.core.removal.restores import repeat_removal
from holdfast.proto.errors import FailedPrecondition, Sealed
from holdfast.storage.paths import local_path
from holdfast.storage.transaction import Transaction

ADDED_BYTES_MAX = 256 * 1024 * 1024
"""The limit on the added records, which the leader holds in memory."""

Begin = Callable[[], Transaction]
"""Begins a transaction on one of the states. Each is used briefly, because it retains what it reads."""

Guard = Callable[[], AbstractContextManager[None]]
"""Surrounds the reading of one mount table. If it suppresses an error, that table is skipped."""

log = structlog.stdlib.get_logger(__name__)


class Comparison:
    """One comparison. Neither state may change meanwhile, unless it is only a preview."""

    def __init__(
        self,
        plugins: Declarations,
        *,
        replaced: Begin,
        snapshot: Begin,
        position: Position,
        restore: Lineage,
        may_be_ahead: bool,
        revives: bool,
        now: datetime,
        random_bytes: Callable[[int], bytes],
    ) -> None:
        """position: where the snapshot was saved. restore: identifies this one. Others: see `Restoring`."""
        self.writes: dict[str, bytes | None] = {}
        """The changes to the snapshot, by storage path; None deletes."""
        self.amended = AmendedSnapshot(snapshot)
        self.is_complete = True
        self._revives = revives
        self._plugins = plugins
        self._replaced = replaced
        self._snapshot = self.amended.begin
        self._position = position
        self._restore = restore
        self._may_be_ahead = may_be_ahead
        self._now = now
        self._random_bytes = random_bytes
        self._added_bytes = 0
        self._restored_mounts: dict[str, MountRef] = {}
        self._restored_removals: dict[str, MountRef] = {}
        """The mounts whose removal the snapshot has begun, by prefix."""
        self._merged_removals: set[str] = set()
        """The prefixes of those whose root credentials were compared."""
        self._retained: dict[str, MountRef] = {}
        """Where the replaced storage of a mount is retained, by its own prefix."""
        self._is_unchanged: dict[str, bool] = {}
        self._logins: dict[str, dict[str, bytes]] = {}
        """The replaced root credentials that an earlier restore outdated, repaired, by mount prefix and path."""
        self._changed_passwords: set[str] = set()
        """The storage paths of the records with a finding, in the replaced or in the restored state."""

    async def run(self) -> None:
        """Fill `writes` and `amended`. Raises only Sealed."""
        with self._tolerating_errors():
            await self._keep_people_out()
        with self._tolerating_errors():
            await self.amended.keep_renewals(self._replaced, self._now, self._tolerating_errors)
        with self._tolerating_errors():
            self._restored_mounts = {mount.prefix: mount async for mount in _mounts(self._snapshot())}
            with self._tolerating_errors():
                async for mount in self._removed_mounts(self._snapshot()):
                    self._restored_removals[mount.prefix] = mount
            mounts: dict[str, MountRef] = {}
            with self._tolerating_errors():
                async for mount in _mounts(self._replaced(), self._tolerating_errors):
                    mounts[mount.prefix] = mount
            # A mount that an unreadable table may list was not necessarily removed.
            removed = self._restored_mounts.keys() - mounts.keys() if self.is_complete else set()
            mounts |= self._restored_mounts
            enabled = {prefix: mount for prefix, mount in mounts.items() if prefix not in removed}
            await self._compare_passwords(mounts, removed)
            for change in (await self._open_changes(self._replaced)).values():
                self._changed_passwords.add(change.path)
                with self._tolerating_errors():
                    await self._note_login(change)
            async for _, retained in self._load_folder(self._replaced, MOUNTS, RetainedMount):
                mounts.setdefault(retained.mount.prefix, retained.mount)
            async for mount in paced(mounts.values()):
                with self._tolerating_errors():
                    await self._keep_revocable(mount)
                with self._tolerating_errors():
                    await self._keep_obligations(mount)
            async for lease_id in scan_tree(self._replaced(), f"{LEASES_PREFIX}/entry"):
                with self._tolerating_errors():
                    await self._keep_lease(lease_id)
            await self._report_changed_removals()
            await self._keep_removals()
            with self._tolerating_errors():
                self._add(_below(left_in_place.PREFIX, await _read_tree(self._replaced, left_in_place.PREFIX)))
            await self._keep_differences(enabled)

    async def _keep_people_out(self) -> None:
        async for key in scan(self._replaced(), removals.REMOVALS):
            with self._tolerating_errors():
                txn = self._snapshot()
                if not self._revives and (person := await repeat_removal(self._replaced(), txn, key)):
                    path = f"{person.scope.path}identity/entity/id/{person.entity.id}"
                    self.amended.kept.append(Kept(path, "person", f"{person.entity.name} was removed"))
                self.amended.commit(txn)

    async def _keep_differences(self, replaced_mounts: dict[str, MountRef]) -> None:
        past = Past(self._position, self._restore, is_noted=self.is_complete)
        with self._tolerating_errors():
            await past.load(self._replaced, self._snapshot, may_be_ahead=self._may_be_ahead)
        search = DifferenceSearch(
            plugins=self._plugins,
            replaced=State(self._replaced, replaced_mounts),
            snapshot=State(self._snapshot, self._restored_mounts),
            now=self._now,
            tolerating_errors=self._tolerating_errors,
            add=self._add,
            bytes_max=ADDED_BYTES_MAX,
            past=past,
            amended=None if self._revives else self.amended,
        )
        self.writes.update(dict.fromkeys(await search.list_outdated()))
        await search.run()
        self.writes |= past.encode()  # not limited, because it is far smaller than its records
        await UndoneSearch(
            plugins=self._plugins,
            replaced=search.replaced,
            snapshot=search.snapshot,
            tolerating_errors=self._tolerating_errors,
            add=self._add,
            merged_paths=search.paths,
            passwords=self._changed_passwords,
            amended=self.writes,
            saved=self._position.saved,
            now=self._now,
        ).run()
        if self.is_complete and await lists_all_changes(self._replaced()):
            self.writes[LISTED_PATH] = self._restore.branch

    @contextmanager
    def _tolerating_errors(self) -> Iterator[None]:
        """Skip what cannot be compared, because damage may be the reason for the restore."""
        try:
            yield
        except Sealed:
            raise
        except Exception as error:  # noqa: BLE001  (a plugin may raise anything, and its message may contain secrets)
            if self.is_complete:
                log.warning("restore_comparison_incomplete", problem=type(error).__name__)
            self.is_complete = False

    def _add(self, added: dict[str, bytes]) -> None:
        """Add all of these records, or none."""
        size = sum(len(path) + len(value) for path, value in added.items())
        if self._added_bytes + size > ADDED_BYTES_MAX:
            raise FailedPrecondition("too much has changed since the snapshot")
        self._added_bytes += size
        self.writes.update(added)

    async def _load_folder(self, state: Begin, folder: str, record_type: type[Any]) -> AsyncIterator[tuple[str, Any]]:
        """Yield the paths and the records that an earlier restore left in a folder."""
        async for name in scan_tree(state(), f"{PREFIX}/{folder}"):
            path = f"{PREFIX}/{folder}/{name}"
            record = None
            with self._tolerating_errors():
                record = await records.find(state(), path, record_type)
            if record is not None:
                yield path, record

    # Passwords

    async def _compare_passwords(self, mounts: dict[str, MountRef], removed: set[str]) -> None:
        known = {}
        async for path, change in paced((await self._accounts(self._replaced, mounts)).items()):
            known[path] = replace(change, is_uncertain=change.mount.prefix in removed)
            with self._tolerating_errors():
                known[path] = await self._with_separate_password(known[path])
        # What an earlier restore left unrepaired is newer than the records of the same state.
        known |= await self._open_changes(self._replaced)
        restored = await self._accounts(self._snapshot, self._restored_mounts)
        for path, change in (await self._open_changes(self._snapshot)).items():
            known.setdefault(path, change)
            self.writes[path] = None
        async for path, change in paced((restored | known).items()):
            with self._tolerating_errors():
                await self._compare_password(
                    path, replace(change, newer=change.newer if path in known else None), restored.get(path)
                )

    async def _with_separate_password(self, change: ChangedPassword) -> ChangedPassword:
        """Complete the record of an account in the replaced state."""
        declared = self._plugins.find(change)
        if declared is None or declared.separate is None:
            return change
        record = records.decoded(declared.record_type, change.newer)
        view = self._replaced().view(change.mount.prefix)
        completed = await declared.separate.complete(view, change.name, record, self._now)
        return replace(change, newer=msgspec.msgpack.encode(completed))

    async def _compare_password(self, path: str, change: ChangedPassword, restored: ChangedPassword | None) -> None:
        declared = self._plugins.find(change)
        if declared is None:
            raise FailedPrecondition("this node lacks the plugin")
        if not _is_outdated(declared, None if restored is None else restored.newer, change.newer):
            if restored is None or not change.is_uncertain:
                return
            change = replace(change, newer=None)
        change = replace(change, restored=None)
        if mount := self._restored_mounts.get(change.mount.prefix):
            stored = await records.find(self._snapshot(), change.path, declared.record_type)
            change = replace(change, mount=mount, restored=fingerprint(declared, stored))
        self._add({path: msgspec.msgpack.encode(change)})
        self._changed_passwords.add(change.path)

    async def _note_login(self, change: ChangedPassword) -> None:
        """Prepare a root credential for `_retain`, because no repair reaches retained storage."""
        declared = self._plugins.find(change)
        if declared is None or not declared.login_fields:
            return
        stored = await records.find(self._replaced(), change.path, declared.record_type)
        newer = records.decoded(declared.record_type, change.newer or await self._snapshot().get(change.path))
        if newer is not None and (stored is None or declared.account(stored) == declared.account(newer)):
            repaired = msgspec.msgpack.encode(with_fields(stored, newer, *declared.login_fields))
            self._logins.setdefault(change.mount.prefix, {})[change.folder + change.name] = repaired

    async def _open_changes(self, state: Begin) -> dict[str, ChangedPassword]:
        changes = {}
        for folder in (ROOTS, PASSWORDS):
            async for path, change in self._load_folder(state, folder, ChangedPassword):
                with self._tolerating_errors():
                    if await self._plugins.is_open(state(), change):
                        changes[path] = change
        return changes

    async def _accounts(self, state: Begin, mounts: dict[str, MountRef]) -> dict[str, ChangedPassword]:
        """Return the accounts that have a password in a state, by the path at which a change would be stored."""
        accounts: dict[str, ChangedPassword] = {}
        async for mount in paced(mounts.values()):
            for declared in self._plugins.hooks(mount).external_state.rotated:
                async for name in record_names(state(), mount, declared):
                    with self._tolerating_errors():
                        accounts |= await _load_account(state(), mount, declared, name)
        return accounts

    # Leases

    async def _keep_revocable(self, mount: MountRef) -> None:
        """Keep what a mount's leases need. Those of performance secondaries are unknown, and outlive the restore."""
        if not self._plugins.revokes_externally(mount):
            return
        if not self._snapshot_has_storage(mount):
            await self._retain(mount)
            return
        for folder in self._plugins.hooks(mount).external_state.lease_folders:
            prefix = f"{mount.prefix}/{folder}"
            self._add(_below(prefix, await _read_tree(self._replaced, prefix)))
        deletions = await deleted_connections.read_later_deletions(
            self._replaced().view(mount.prefix), self._snapshot().view(mount.prefix)
        )
        self._add(deletions)
        if mount.prefix in self._restored_removals:
            for declared in self._plugins.hooks(mount).external_state.rotated:
                if declared.login_fields:
                    await self._keep_logins(mount, declared, deletions)

    async def _keep_obligations(self, mount: MountRef) -> None:
        """Keep a mount's pending removals. If the snapshot lacks the mount, they continue after the repair."""
        removals = self._plugins.hooks(mount).removals
        replaced = self._replaced().view(mount.prefix)
        if removals is None or not await removals.store.names(replaced):
            return
        if self._snapshot_has_storage(mount):
            self.writes |= await adopt_obligations(removals, replaced, self._snapshot, mount)
        else:
            self._add(await list_unmigrated(removals, replaced, mount))
            await self._retain(mount)

    def _snapshot_has_storage(self, mount: MountRef) -> bool:
        return mount.prefix in self._restored_mounts or mount.prefix in self._restored_removals

    async def _keep_logins(self, mount: MountRef, declared: RotatedRecords[Any], deletions: dict[str, bytes]) -> None:
        """Give later root credentials to a mount that the snapshot is removing, because no repair reaches it."""
        logins = self._logins.get(mount.prefix, {})
        paths = {declared.path + name async for name in record_names(self._replaced(), mount, declared)}
        paths.update(path for path in logins if path.startswith(declared.path))
        async for path in paced(sorted(paths)):
            snapshot = self._snapshot().view(mount.prefix)
            stored = await records.find(snapshot, path, declared.record_type)
            if stored is None and await snapshot.list(f"{deleted_connections.FOLDER}/{path}", limit=1):
                self._report_removal(self._restored_removals[mount.prefix])
                continue  # its leases use the deleted connection
            if any(one.startswith(f"{mount.prefix}/{deleted_connections.FOLDER}/{path}/") for one in deletions):
                stored = None  # earlier leases use the deleted connection, and later ones need its successor
            encoded = logins.get(path) or await self._replaced().get(f"{mount.prefix}/{path}")
            newer = records.decoded(declared.record_type, encoded)
            if stored is None or declared.account(stored) == declared.account(newer):
                stored = with_fields(stored, newer, *declared.login_fields)
                self._add({f"{mount.prefix}/{path}": msgspec.msgpack.encode(stored)})
            if stored != newer:  # such as another address
                self._report_removal(self._restored_removals[mount.prefix])
        self._merged_removals.add(mount.prefix)

    async def _report_changed_removals(self) -> None:
        """Report the snapshot's removals that lose settings. Either state can be the later one."""
        async for _, earlier in self._load_folder(self._replaced, REMOVALS, ChangedRemoval):
            with self._tolerating_errors():
                self._report_removal(earlier.mount)
        async for mount in paced(self._restored_removals.values()):
            with self._tolerating_errors():
                if mount.prefix not in self._merged_removals and await self._loses_records(mount):
                    self._report_removal(mount)

    async def _loses_records(self, mount: MountRef) -> bool:
        replaced = await _read_tree(self._replaced, mount.prefix) | self._logins.get(mount.prefix, {})
        async for path, record in paced(_below(mount.prefix, replaced).items()):
            if not tombstones.is_tombstone(path) and record != await self._snapshot().get(path):
                return True
        return False

    def _report_removal(self, mount: MountRef) -> None:
        self._add({f"{PREFIX}/{REMOVALS}/{mount.uuid}": msgspec.msgpack.encode(ChangedRemoval(mount=mount))})

    async def _keep_removals(self) -> None:
        """Keep the mounts that were both enabled and removed since the snapshot, while a secondary may have leases."""
        async for mount in self._removed_mounts(self._replaced()):
            with self._tolerating_errors():
                if not self._snapshot_has_storage(mount) and await self._replaced().list(mount.prefix, limit=1):
                    await self._retain(mount)

    async def _removed_mounts(self, txn: Transaction) -> AsyncIterator[MountRef]:
        """Yield the removed mounts that wait for revocations in other clusters. Their types are not recorded."""
        namespaces = await stored_namespaces(txn)
        async for prefix in paced(namespaces.dropping):
            if tombstone := await self._find_replicated_tombstone(txn, prefix):
                for uuid in tombstone.mounts:
                    path = f"{tombstone.path}{uuid}/"  # `find_path` needs a path inside the namespace
                    yield MountRef(prefix=f"{prefix}/{MOUNT_DATA}/{uuid}", kind=Kind.SECRET, type="", path=path)
        async for _, table in _tables(txn, self._tolerating_errors):
            async for prefix in paced(table.dropping):
                if tombstone := await self._find_replicated_tombstone(txn, prefix):
                    yield MountRef(prefix=prefix, kind=Kind.SECRET, type="", path=tombstone.path)

    async def _find_replicated_tombstone(self, txn: Transaction, prefix: str) -> tombstones.Tombstone | None:
        """An unreadable tombstone is reported by its ID, because only it had the path."""
        tombstone = None
        with self._tolerating_errors():
            try:
                tombstone = await tombstones.find(txn, prefix)
            except Exception:
                path = f"{prefix.rpartition('/')[2]}/"
                self._report_removal(MountRef(prefix=prefix, kind=Kind.SECRET, type="", path=path))
                raise
        return tombstone if tombstone is not None and tombstone.is_replicated else None

    async def _keep_lease(self, lease_id: str) -> None:
        if await self._snapshot().probe(f"{LEASES_PREFIX}/entry/{lease_id}"):
            return
        lease = await store.load(self._replaced().view(LEASES_PREFIX), lease_id)
        if lease is None:
            return
        adopted = await adopt_lease(self._snapshot(), lease)
        if adopted is None:
            self._add(await list_unrecorded(lease, self._replaced()))
            return
        lease = replace(adopted, renewable=False)
        mount = MountRef(prefix=lease.mount_view, kind=Kind.SECRET, type=lease.mount_type, path=lease.mount_path)
        lease_records = self._plugins.hooks(mount).external_state.lease_records
        if self._plugins.revokes_externally(mount):
            if not await self._snapshot_can_revoke(mount, lease):
                retained = await self._retain(mount)
                lease = replace(lease, mount=retained.uuid, mount_view=retained.prefix)
        elif lease_records is None or mount.prefix not in self._restored_mounts:
            return
        for name in lease_records(json_codec.loads(lease.private)) if lease_records else ():
            if (record := await self._replaced().get(f"{mount.prefix}/{name}")) is not None:
                self._add({f"{lease.mount_view}/{name}": record})
        self._add(
            _below(LEASES_PREFIX, store.records_of(lease)) | {f"{PREFIX}/{LEASES}/{lease.ref}": lease.id.encode()}
        )

    async def _snapshot_can_revoke(self, mount: MountRef, lease: LeaseEntry) -> bool:
        """Return whether the restored mount reaches the lease's server. Another server would report success too."""
        if not self._snapshot_has_storage(mount):
            return False
        if mount.type == BINARY_TYPE:  # its process has only the mount's own storage
            return True
        find_server = self._plugins.hooks(mount).external_state.find_server
        if find_server is None:
            if mount.prefix not in self._is_unchanged:
                replaced = await _read_mount(self._replaced, mount)
                self._is_unchanged[mount.prefix] = replaced == await _read_mount(self._snapshot, mount)
            return self._is_unchanged[mount.prefix]
        context = LeaseContext(lease.id, json_codec.loads(lease.private), lease.issued, self._now, self._random_bytes)
        server = await find_server(context, self._replaced().view(mount.prefix))
        return server is None or server == await find_server(context, self._snapshot().view(mount.prefix))

    async def _retain(self, mount: MountRef) -> MountRef:
        """Keep a mount's replaced storage: in its place if that is free, and otherwise as a copy with another UUID."""
        if mount.prefix in self._retained:
            return self._retained[mount.prefix]
        retained = mount
        if self._snapshot_has_storage(mount):
            retained = replace(mount, prefix=f"{PREFIX}/{COPIES}/{UUID(bytes=self._random_bytes(16), version=4)}")
        local, own = await _read_mount(self._replaced, mount)
        own |= self._logins.get(mount.prefix, {})
        note = {f"{PREFIX}/{MOUNTS}/{retained.uuid}": msgspec.msgpack.encode(RetainedMount(mount=retained))}
        self._add(_below(local_path(retained.prefix), local) | _below(retained.prefix, own) | note)
        self._retained[mount.prefix] = retained
        return retained


async def record_names(txn: Transaction, mount: MountRef, declared: RotatedRecords[Any]) -> AsyncIterator[str]:
    """Yield the names of a mount's records of one kind."""
    if declared.path.endswith("/"):
        async for name in scan_tree(txn.view(mount.prefix), declared.path):
            yield name
    elif await txn.probe(f"{mount.prefix}/{declared.path}"):
        yield ""


async def _tables(txn: Transaction, guard: Guard) -> AsyncIterator[tuple[Scope, MountTable]]:
    async for scope in paced((await stored_namespaces(txn)).scopes()):
        table = None
        with guard():
            table = await find_mount_table(txn, scope)
        if table is not None:
            yield scope, table


async def _mounts(txn: Transaction, guard: Guard = nullcontext) -> AsyncIterator[MountRef]:
    async for scope, table in _tables(txn, guard):
        for path, mount in table.mounts.items():
            yield MountRef(prefix=mount.records(scope), kind=mount.kind, type=mount.type, path=scope.path + path)


async def _load_account(
    txn: Transaction, mount: MountRef, declared: RotatedRecords[Any], name: str
) -> dict[str, ChangedPassword]:
    path = f"{mount.prefix}/{declared.path}{name}"
    encoded = await txn.get(path)
    record = records.decoded(declared.record_type, encoded)
    if not (declared.password(record) or declared.pending(record)):
        return {}
    subject = declared.subject(name, record)
    folder = ROOTS if subject.kind is attention.Kind.ROOT_CREDENTIAL else PASSWORDS
    # The account can contain a password, so the digest, which clients see, is salted with an encrypted name.
    digest = hashlib.sha256(txn.physical(path) + declared.account(record).encode()).hexdigest()[:32]
    change = ChangedPassword(mount=mount, folder=declared.path, name=name, subject=subject, newer=encoded)
    return {f"{PREFIX}/{folder}/{digest}": change}


def _is_outdated(declared: RotatedRecords[Any], restored: bytes | None, known: bytes | None) -> bool:
    """Return whether the snapshot may lack the password of an account, given its record in each state."""
    if restored is None or known is None:
        return restored != known
    old = records.decoded(declared.record_type, restored)
    new = records.decoded(declared.record_type, known)
    if 0 < declared.rotated_at(new) < declared.rotated_at(old):
        return False  # the snapshot is the later state
    return declared.password(new) != declared.password(old) or declared.pending(new) not in ("", declared.pending(old))


async def _read_mount(state: Begin, mount: MountRef) -> tuple[dict[str, bytes], dict[str, bytes]]:
    """Return the records of a mount's `local_storage` and of its view."""
    return await _read_tree(state, local_path(mount.prefix)), await _read_tree(state, mount.prefix)


async def _read_tree(state: Begin, prefix: str) -> dict[str, bytes]:
    tree = {}
    size = 0
    async for name in scan_tree(state(), prefix):
        tree[name] = await state().get(f"{prefix}/{name}") or b""
        size += len(name) + len(tree[name])
        if size > ADDED_BYTES_MAX:
            raise FailedPrecondition("the mount is too large to be retained")
    return tree


def _below(prefix: str, tree: dict[str, bytes]) -> dict[str, bytes]:
    return {f"{prefix}/{name}": record for name, record in tree.items()}
