"""The RESTORE entry, which replaces the state, and how a node applies it (DESIGN.md, "Restoring").

The entry identifies a snapshot file by its SHA-256. The file's content is staged in advance as a separate store; a node
that reaches the entry without the content requests it and waits. The result depends only on the entry, the content and
the previous state, so it is identical on every node.

Before the entry, the leader ensures that a majority of the voters, including itself, holds a durable, verified copy of
the file and has unpacked it into a separate store, `state.staged`. Nothing has changed at this point. A failure leaves
only the file and its staged content, which are removed together once no log can need them. Staged content is valid only
while its file exists, because a restart rebuilds it from the file.

The entry is appended by a ready leader. Until it is applied, the leader appends no batch, because queued batches were
evaluated on the old state. After applying it, the leader steps down, so queued batches fail with NotLeader (nothing was
changed) and all state that components hold in memory while leading is rebuilt. Anything that another leader appends
after the entry was evaluated after it, because a leader is ready only once its no-op is applied.

Applying it runs on every node's event loop, while no job uses the stores. The staged store is opened; its content hash
(`state_digest.py`) was computed while it was filled, so it is not read again. If the keys are retained, the records
with plaintext names (the seal and the keyring) are copied into it from the current state, replacing the file's.
Otherwise the entry's `overrides` replace some of the file's (`cluster/snapshot/DESIGN.md`). The configuration and the
entry's position are written and synced. The store is then installed like a snapshot (rename, rename, sync). Everything
written depends only on the entry, the file and the previous state (law 1).
"""

from collections.abc import Callable, Iterable
from typing import Annotated

import msgspec

from holdfast.cluster.raft.entries import Entry, Kind
from holdfast.cluster.raft.membership_changes import OnChangeDone
from holdfast.cluster.raft.state_digest import ContentHash
from holdfast.cluster.raft.state_machine import DATA, RESTORED_SUM, StateMachine, write_restored_header
from holdfast.proto.errors import Conflict, Corruption, Fatal, HoldfastError
from holdfast.storage.batch import Precondition, Put
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.home import Reception, StateHome
from holdfast.storage.keys import CLEAR_NAMES_END, CLEAR_NAMES_START, KeyClass
from holdfast.storage.store import Store

FORMAT, FORMAT_WITH_OVERRIDES = 1, 2
WRITTEN_PER_BATCH = 256


class Restoration(msgspec.Struct, frozen=True, array_like=True):
    """The payload of a RESTORE entry.

    sha256: the digest of the snapshot file.
    replace_keys: whether the seal configuration and the keyring come from the file; otherwise the current ones remain.
    preconditions: as in a batch; if one fails, nothing is restored.
    overrides: records with plaintext names that replace the file's. They need FORMAT_WITH_OVERRIDES.
    """

    sha256: Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]
    replace_keys: bool
    preconditions: tuple[Precondition, ...] = ()
    format: int = FORMAT
    overrides: tuple[Put, ...] = ()

    def allowed(self, machine: StateMachine) -> bool:
        """Return whether the restore's preconditions hold in the state before its log entry."""
        return all(machine.revision(needed.key) == needed.revision for needed in self.preconditions)


def encode(restoration: Restoration) -> bytes:
    """Encode the payload of a RESTORE entry."""
    return msgspec.msgpack.encode(restoration)


def decode(entry: Entry) -> Restoration:
    """Decode a RESTORE entry. Raises Fatal."""
    try:
        restoration = msgspec.msgpack.decode(entry.payload, type=Restoration)
    except MALFORMED as error:
        raise Fatal(f"committed entry {entry.index} cannot be decoded; the node must stop") from error
    if restoration.format not in (FORMAT, FORMAT_WITH_OVERRIDES):
        raise Fatal(
            f"committed entry {entry.index} has format {restoration.format}; run a version that supports this format"
        )
    return restoration


def before_restore(entries: tuple[Entry, ...]) -> tuple[Entry, ...]:
    """Return the entries before the first RESTORE entry."""
    for position, entry in enumerate(entries):
        if entry.kind is Kind.RESTORE:
            return entries[:position]
    return entries


def fill(store: Store, records: Iterable[tuple[bytes, bytes]]) -> Iterable[int]:
    """Write a snapshot file's records to a staging store in batches, and sync at the end.

    Yields each batch's size in bytes. The checksum of the records is computed here and stored with them, so that they
    need not be read again while the state is being replaced. It omits the records with plaintext names, such as the
    seal configuration and the keyring, because a restore does not always take those from the file.
    """
    batch: list[tuple[bytes, bytes]] = []
    size = 0
    total = ContentHash()
    for key, value in records:
        batch.append((DATA + key, bytes(8) + value))
        if not CLEAR_NAMES_START <= key < CLEAR_NAMES_END:
            total.replace(key, None, bytes(8) + value)
        size += len(key) + len(value)
        if len(batch) >= WRITTEN_PER_BATCH or size >= 256 * 1024:
            store.write(batch)
            yield size
            batch, size = [], 0
    store.write([*batch, (RESTORED_SUM, total.encoded())])
    if batch:
        yield size
    store.sync()


class Restores:
    """Tracks a node's pending restores and the snapshot file that it has unpacked for them.

    `want` is called with the SHA-256 of a snapshot file that a restore needs and this node lacks.
    """

    def __init__(self, want: Callable[[bytes], None]) -> None:
        self._want = want
        self._prepared: tuple[bytes, Reception] | None = None
        self._wanted = b""
        self._waiting: dict[int, OnChangeDone] = {}
        self._index = 0

    @property
    def wanted(self) -> bytes:
        """The SHA-256 of the snapshot file that a RESTORE entry is waiting for, or empty bytes."""
        return self._wanted

    def has(self, sha256: bytes) -> bool:
        """Return whether the records of this snapshot file are staged for a restore."""
        return self._prepared is not None and self._prepared[0] == sha256

    def drop(self) -> Reception | None:
        """Release the staged records of a snapshot file. The caller must discard them."""
        prepared, self._prepared = self._prepared, None
        return None if prepared is None else prepared[1]

    def prepare(self, sha256: bytes, content: Reception) -> None:
        """Register an unpacked snapshot file as ready to restore. Its staging store must be complete, synced and
        closed.
        """
        self._prepared = sha256, content

    def content(self, restoration: Restoration) -> Reception | None:
        """Return the unpacked snapshot file for a restore entry. If it is missing, request it once and return None."""
        if self._prepared is not None and self._prepared[0] == restoration.sha256:
            return self._prepared[1]
        if self._wanted != restoration.sha256:
            self._wanted = restoration.sha256
            self._want(restoration.sha256)
        return None

    def passed(self) -> None:
        """Stop waiting for a restore's snapshot file, because the state was replaced."""
        self._wanted = b""

    # Leader only

    def appended(self, index: int, on_done: OnChangeDone) -> None:
        """Record that this leader appended a RESTORE entry."""
        self._index = index
        self._waiting[index] = on_done

    def holds_proposals(self, applied: int) -> bool:
        """Return whether queued proposals must wait, because they were evaluated on a state about to be replaced."""
        return self._index > applied

    def rejected(self, index: int) -> None:
        """Fail the waiter of the restore at `index`, which changed nothing because a precondition failed."""
        on_done = self._waiting.pop(index, None)
        if on_done is not None:
            on_done(Conflict("the keys changed while the restore was prepared; nothing was restored: try again"))

    def done(self, index: int) -> None:
        """Report success to the caller that waits for the restore at log index `index`, which has
        replaced the state.
        """
        self._prepared = None
        on_done = self._waiting.pop(index, None)
        if on_done is not None:
            on_done(index)

    def fail(self, error: Callable[[], HoldfastError]) -> None:
        """Fail all waiters, because this node lost leadership or is stopping."""
        self._index = 0
        waiting, self._waiting = self._waiting, {}
        for on_done in waiting.values():
            on_done(error())


def exchange(content: Reception, *, machine: StateMachine, home: StateHome, entry: Entry) -> list[bytes]:
    """Apply a RESTORE entry: replace the state with the unpacked snapshot file.

    Return the keys of the cluster's own records, such as the seal configuration, in the old and the new state.
    """
    changed = set(machine.keys(KeyClass.CLUSTER.value))
    _complete(content, machine, entry, decode(entry))
    home.install(content)
    machine.adopt(home.store)
    assert machine.applied.index == entry.index, "the content was completed for this entry"
    changed.update(machine.keys(KeyClass.CLUSTER.value))
    return sorted(changed)


def _complete(content: Reception, machine: StateMachine, entry: Entry, restoration: Restoration) -> None:
    """Turn an unpacked snapshot file into the state after the restore `entry`, without installing it.

    Safe to repeat after a crash.
    """
    store = content.open()
    try:
        if not restoration.replace_keys:
            # This also removes such records if the file has them and the current state does not.
            store.delete_range(DATA + CLEAR_NAMES_START, DATA + CLEAR_NAMES_END)
            current_records = list(machine.store.scan(DATA + CLEAR_NAMES_START, DATA + CLEAR_NAMES_END))
            if current_records:
                store.write(current_records)
        if restoration.overrides:
            store.write([(DATA + put.key, bytes(8) + put.value) for put in restoration.overrides])
        total = ContentHash(_sum_of(store))
        clear = store.scan(DATA + CLEAR_NAMES_START, DATA + CLEAR_NAMES_END)
        total.add_all((key[len(DATA) :], stored) for key, stored in clear)
        write_restored_header(
            store,
            machine,
            entry,
            keys_replaced=restoration.replace_keys,
            sha256=restoration.sha256,
            content=total.encoded(),
        )
        store.sync()
    finally:
        store.close()


def _sum_of(store: Store) -> bytes:
    total = store.get(RESTORED_SUM)
    if total is None:
        raise Corruption("the content staged for a restore is incomplete; restart the node")
    return total
