"""The replicated state machine: encrypted records under encrypted names. It uses no clock, randomness or key.

    "d" physical key                       -> revision (8 bytes, big-endian), value
    "r" request key                        -> cluster time (8 bytes), response
    "t" cluster time (8 bytes) request key -> empty: an index of request records by time, for pruning
    "m"                                    -> the applied position (`AppliedMeta`)
    "c"                                    -> the configuration at that position
    "n"                                    -> if the last entries were empty no-ops: the header before them
    "s"                                    -> only in a restored state: see `write_restored_header`

A record's revision is the index of the entry that wrote it, plus `AppliedMeta.ahead`.

Each chunk of entries is applied in one atomic write of the data and `AppliedMeta`, which holds the digests of
`state_digest.py`. The write is not synced: after a crash, the log is replayed from the stored position.
"""

import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Annotated

import msgspec

from holdfast.cluster.raft.consensus import SCAN_BYTES_MAX, Applied, Conflicted, Duplicate, Outcome, Transition
from holdfast.cluster.raft.divergence import REBUILD_ADVICE
from holdfast.cluster.raft.entries import ORIGIN_DIGEST, Digest, Entry, Kind, Position, is_empty_noop, split_batches
from holdfast.cluster.raft.state_digest import CONTENT_BYTES, ContentHash, combine_digests, roll, roll_restore
from holdfast.proto.errors import Corruption, Fatal
from holdfast.storage.batch import Batch, Change, RangePrecondition, Record, Replicated
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.feature_level import SEAL_KEY, FeatureLevel, level_of
from holdfast.storage.keys import KeyClass, successor
from holdfast.storage.ranges import KeyOverlay, range_holds
from holdfast.storage.store import Store

REQUEST_WINDOW_MS = 120_000
"""How long a request id is retained, in cluster time. Retries must arrive well within it; core rejects older ones."""

PRUNING_STEP = 32
"""Expired request records are removed in steps of about this many.

Each step opens a scan, which costs as much as several removals. The records of a burst expire together, and removing
them all at once would delay the writes that follow.
"""

PRUNING_INTERVAL_MS = 500
"""An apply takes a step after this much cluster time, or after half a step's records were added."""

DATA = b"d"
_REQUEST = b"r"
_REQUEST_TIME = b"t"
_META = b"m"
_CONFIGURATION = b"c"
_BEFORE_NOOPS = b"n"
RESTORED_SUM = b"s"
_U64 = struct.Struct(">Q")
FORMAT = 2

DIGESTS_KEPT = 4096
"""The number of recent entries whose state digest is retained for comparison."""

_Content = Annotated[bytes, msgspec.Meta(min_length=CONTENT_BYTES, max_length=CONTENT_BYTES)]


class AppliedMeta(msgspec.Struct, frozen=True, array_like=True):
    """The state machine's header.

    at: the last applied entry.
    outcomes, content: the rolling hash of all batch outcomes, and the checksum of all records, at that entry.
    restored_at: the revision of the last restore, or 0. It is the minimum revision of every record.
    keys_replaced_at: the last entry that also replaced the seal and the keyring.
    ahead: the offset of revisions from log indexes. It grows when records are replicated from another cluster, so that
        local writes get higher revisions than all of them.
    """

    format: int = FORMAT
    at: Position = Position()
    outcomes: Digest = ORIGIN_DIGEST
    content: _Content = bytes(CONTENT_BYTES)
    restored_at: int = 0
    keys_replaced_at: int = 0
    ahead: int = 0


@dataclass(frozen=True)
class Chunk:
    """The result of applying consecutive entries: the outcomes of each entry's batches, and what they changed."""

    outcomes: list[list[Outcome]]
    changed: list[bytes]
    transitions: list[Transition]


class StateMachine:
    """Applies entries to a store. Raises Fatal if an entry cannot be applied, because continuing would diverge."""

    request_window_ms = REQUEST_WINDOW_MS
    """How long a request id is retained for deduplication, in milliseconds. Must be identical on all replicas."""

    def __init__(self, store: Store) -> None:
        self.last_request_index = 0
        """The last entry in which this process applied a write of this cluster's clients, known by its request id."""
        self.adopt(store)

    def adopt(self, store: Store) -> None:
        """Switch to another store and load its header."""
        self._store = store
        stored = store.get(_META)
        earlier = store.get(_BEFORE_NOOPS)
        try:
            self._before_noops = None if earlier is None else msgspec.msgpack.decode(earlier, type=AppliedMeta)
            self._meta = AppliedMeta() if stored is None else msgspec.msgpack.decode(stored, type=AppliedMeta)
        except MALFORMED as error:
            raise Corruption(f"the state's header cannot be decoded; {REBUILD_ADVICE}") from error
        if self._meta.format != FORMAT:
            raise Corruption(
                f"the state was written by another version, in format {self._meta.format}, but this version"
                f" reads format {FORMAT}: start that version again; nothing was changed"
            )
        if stored is None and store.seek(b"") is not None:
            raise Corruption(f"the state has records but no header; {REBUILD_ADVICE}")
        self._digests = {self.applied.index: self.state_digest}
        self._pruned_to = _REQUEST_TIME
        self._pruned_ms = 0
        self._added_since_pruning = 0

    @property
    def store(self) -> Store:
        """The key-value store that holds the applied state."""
        return self._store

    @property
    def applied(self) -> Position:
        """The last entry applied."""
        return self._meta.at

    @property
    def ahead(self) -> int:
        """The offset of revisions from log indexes, which replication from another cluster raises."""
        return self._meta.ahead

    @property
    def last_revision(self) -> int:
        """The revision of the last applied entry."""
        return self._meta.at.index + self._meta.ahead

    @property
    def restored_at(self) -> int:
        """The revision of the last restore, or 0."""
        return self._meta.restored_at

    @property
    def keys_replaced_at(self) -> int:
        """The last entry that replaced the seal and the keyring; 0 when none did."""
        return self._meta.keys_replaced_at

    @property
    def state_digest(self) -> bytes:
        """The digest of the state at `applied`; equal on every replica at that index."""
        return combine_digests(self._meta.outcomes, self._meta.content)

    def digest_at(self, index: int) -> bytes | None:
        """Return the digest of the state after the log entry at `index`, or None if that digest is no longer kept."""
        return self._digests.get(index)

    @property
    def content(self) -> bytes:
        """The stored checksum of all records."""
        return self._meta.content

    def records(self) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over a point-in-time view of all stored records, the ones that the checksum `content` covers."""
        for key, stored in self._store.scan(DATA, successor(DATA)):
            yield key[len(DATA) :], stored

    def stored_after(self, after: bytes, until: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over a point-in-time view of the records with keys in (`after`, `until`]; None is unbounded."""
        return self.stored_between(after + b"\x00", None if until is None else until + b"\x00")

    def stored_between(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over a point-in-time view of the stored records with keys in [`start`, `end`); None is unbounded."""
        for key, stored in self._store.scan(DATA + start, successor(DATA) if end is None else DATA + end):
            yield key[len(DATA) :], stored

    @property
    def feature_level(self) -> FeatureLevel:
        """Which formats the cluster may write. Raises Corruption if this build does not support the level."""
        record = self.get(SEAL_KEY)
        return level_of(None if record is None else record.value)

    def get(self, key: bytes) -> Record | None:
        """Return the record under a physical key, or None."""
        stored = self._store.get(DATA + key)
        if stored is None:
            return None
        return Record(stored[8:], max(int.from_bytes(stored[:8], "big"), self._meta.restored_at))

    def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values under several physical keys."""
        stored = self._store.get_all([DATA + key for key in keys])
        return [None if value is None else value[8:] for value in stored]

    def keys(self, prefix: bytes) -> list[bytes]:
        """Return the physical keys that start with a prefix."""
        end = successor(DATA + prefix)
        return [key[len(DATA) :] for key, _ in self._store.scan(DATA + prefix, end)]

    def scan(self, after: bytes, limit: int) -> list[tuple[bytes, Record]]:
        """Return a page of records in key order, as `Consensus.scan` describes."""
        records: list[tuple[bytes, Record]] = []
        size = 0
        for key, stored in self._store.scan(DATA + after + b"\x00" if after else DATA, successor(DATA)):
            records.append((key[len(DATA) :], Record(stored[8:], self.revision_of(stored))))
            size += len(stored)
            if len(records) >= limit or size >= SCAN_BYTES_MAX:
                break
        return records

    def duplicate_of(self, request_key: bytes) -> bytes | None:
        """Return the recorded response of a request id, unless its record has expired."""
        return self._remembered(request_key, self._meta.at.cluster_time_ms)

    def sync(self) -> None:
        """Make what has been applied durable. Blocks; may run in another thread."""
        self._store.sync()

    def apply(self, entries: Sequence[Entry]) -> Chunk:
        """Apply entries that directly follow what has been applied, in one atomic write."""
        run = _Run(self, self._meta, self._before_noops)
        outcomes = [run.entry(entry) for entry in entries]
        puts, deletes = run.writes()
        pruned = self._expired(run.meta.at.cluster_time_ms, run.requests)
        if run.before_noops is not self._before_noops:
            if run.before_noops is None:
                deletes.append(_BEFORE_NOOPS)
            else:
                puts.append((_BEFORE_NOOPS, msgspec.msgpack.encode(run.before_noops)))
        puts.append((_META, msgspec.msgpack.encode(run.meta)))
        self._store.write(puts, deletes + pruned)
        self._meta = run.meta
        self.last_request_index = run.last_request_index or self.last_request_index
        self._before_noops = run.before_noops
        self._remember(run.digests)
        return Chunk(outcomes, [*run.records, *run.revised], run.transitions)

    def find_rewind_point(self, last_change: Position) -> Position:
        """Return the earliest position, from the log's last change on, from which the state can continue.

        A release up to 0.8.0 may have applied that change without updating the header that `rewind` restores.
        """
        if self.applied.index <= last_change.index:
            return last_change
        if self._before_noops is not None and self._before_noops.at.index >= last_change.index:
            return self._before_noops.at
        return self.applied

    def rewind(self, to: Position) -> None:
        """Durably undo the empty no-ops after a result of `find_rewind_point`. No record changes."""
        if self.applied.index > to.index:
            assert self._before_noops is not None, "a no-op was applied"
            assert self._before_noops.at == to, "only no-ops are undone"
            self._store.write([(_META, msgspec.msgpack.encode(self._before_noops))], [_BEFORE_NOOPS])
            self.adopt(self._store)
        self._store.sync()

    def _remember(self, digests: dict[int, bytes]) -> None:
        self._digests.update(digests)
        excess = len(self._digests) - DIGESTS_KEPT
        for index in list(islice(self._digests, max(0, excess))):
            del self._digests[index]

    def stored(self, key: bytes) -> bytes | None:
        """Return a record in its stored form, or None."""
        return self._store.get(DATA + key)

    def revision(self, key: bytes) -> int:
        """Return the revision of a record, or 0 if it does not exist."""
        stored = self.stored(key)
        return 0 if stored is None else self.revision_of(stored)

    def holds(self, precondition: RangePrecondition) -> bool:
        """Return whether a range precondition holds in the applied state."""
        return range_holds(precondition, self._store, DATA)

    def revision_of(self, stored: bytes) -> int:
        """Return the revision of a record in its stored form."""
        return max(int(_U64.unpack_from(stored)[0]), self._meta.restored_at)

    def has_expired(self, recorded_ms: int, now_ms: int) -> bool:
        """Return whether a request id stored for deduplication at the cluster time `recorded_ms` has expired."""
        return now_ms - recorded_ms > self.request_window_ms

    def _remembered(self, request_key: bytes, now_ms: int) -> bytes | None:
        stored = self._store.get(_REQUEST + request_key)
        if stored is None or self.has_expired(_U64.unpack_from(stored)[0], now_ms):
            return None
        return stored[8:]

    def _expired(self, now_ms: int, renewed: dict[bytes, tuple[int, bytes]]) -> list[bytes]:
        """Return a bounded number of keys of expired request records to delete.

        Expiry depends only on cluster time and is identical on every replica; deletion only reclaims space. The scan
        resumes where it stopped, because rescanning the store's tombstones would make every apply slower than the last.
        """
        if now_ms <= self.request_window_ms:
            return []
        self._added_since_pruning += len(renewed)
        limit = max(PRUNING_STEP, 2 * self._added_since_pruning)
        if 2 * self._added_since_pruning < PRUNING_STEP and now_ms - self._pruned_ms < PRUNING_INTERVAL_MS:
            return []
        self._pruned_ms = now_ms
        self._added_since_pruning = 0
        keys: list[bytes] = []
        end = _REQUEST_TIME + _U64.pack(now_ms - self.request_window_ms)
        if self._pruned_to >= end:
            return []
        scan = self._store.scan(self._pruned_to, end)
        index_keys = [index_key for index_key, _ in islice(scan, limit)]
        # Records added by this apply may already be expired, if its entries span more than the window.
        added = (_REQUEST_TIME + _U64.pack(time_ms) for time_ms, _ in renewed.values())
        self._pruned_to = min(index_keys[-1] if len(index_keys) == limit else end, *added, end)
        for index_key in index_keys:
            keys.append(index_key)
            request_key = index_key[9:]
            stored = self._store.get(_REQUEST + request_key)
            if request_key not in renewed and stored is not None and stored[:8] == index_key[1:9]:
                keys.append(_REQUEST + request_key)
        return keys


def write_restored_header(
    store: Store, machine: StateMachine, entry: Entry, *, keys_replaced: bool, sha256: bytes, content: bytes
) -> None:
    """Write the header that makes `store` the state after the RESTORE entry `entry`.

    sha256: the digest of the snapshot file.
    content: the content hash of the store's records.

    Request records are not carried over: their effects are gone, so a retry must execute again.
    """
    before = machine._meta  # noqa: SLF001 - the two are one
    position = Position(entry.index, entry.term, entry.cluster_time_ms, entry.digest)
    outcomes = roll_restore(before.outcomes, entry.index, sha256)
    keys_replaced_at = entry.index if keys_replaced else before.keys_replaced_at
    restored_at = entry.index + before.ahead
    meta = AppliedMeta(FORMAT, position, outcomes, content, restored_at, keys_replaced_at, before.ahead)
    configuration = machine.store.get(_CONFIGURATION)
    puts = [(_META, msgspec.msgpack.encode(meta))]
    if configuration is not None:
        puts.append((_CONFIGURATION, configuration))
    store.write(puts)


class _Run:
    """The application of consecutive log entries, as an overlay of the changes so far on top of the store.

    records: the records in their stored form; None for a deletion.
    digests: the state digest after each entry.
    revised: keys to report as changed although they were not written. When changes from another cluster may have
        altered the revision of every record, these are the keys of the cluster's own records (class CLUSTER).
    """

    def __init__(self, machine: StateMachine, meta: AppliedMeta, before_noops: AppliedMeta | None) -> None:
        self._machine = machine
        self.meta = meta
        self.before_noops = before_noops
        self.records: dict[bytes, bytes | None] = {}
        self.requests: dict[bytes, tuple[int, bytes]] = {}
        self.last_request_index = 0
        self.digests: dict[int, bytes] = {}
        self.revised: list[bytes] = []
        self.transitions: list[Transition] = []
        self._read: dict[bytes, bytes | None] = {}
        self._content = ContentHash(meta.content)
        self._ahead, self._restored_at = meta.ahead, meta.restored_at
        self._configuration: bytes | None = None
        self._keys: KeyOverlay | None = None

    def entry(self, entry: Entry) -> list[Outcome]:
        """Apply one entry."""
        at = self.meta.at
        if entry.index != at.index + 1 or entry.term < at.term or entry.cluster_time_ms < at.cluster_time_ms:
            raise Fatal(f"entry {entry.index} does not follow the last applied entry ({at.index})")
        self.before_noops = (self.before_noops or self.meta) if is_empty_noop(entry) else None
        outcomes: list[Outcome] = []
        if entry.kind is Kind.BATCHES:
            try:
                batches = split_batches(entry.payload)
            except MALFORMED as error:
                raise Fatal(f"committed entry {entry.index} cannot be decoded; the node must stop") from error
            outcomes = [self._batch(batch, entry) for batch in batches]
        elif entry.kind is Kind.MEMBERSHIP:
            self._configuration = entry.payload
        position = Position(entry.index, entry.term, entry.cluster_time_ms, entry.digest)
        rolled, content = roll(self.meta.outcomes, entry.index, outcomes), self._content.encoded()
        self.meta = AppliedMeta(
            FORMAT, position, rolled, content, self._restored_at, self.meta.keys_replaced_at, self._ahead
        )
        self.digests[entry.index] = combine_digests(rolled, content)
        return outcomes

    def _batch(self, batch: Batch, entry: Entry) -> Outcome:
        if batch.request is not None:
            response = self._remembered(batch.request.key, entry.cluster_time_ms)
            if response is not None:
                return Duplicate(response)
        for precondition in batch.preconditions:
            if self._revision(precondition.key) != precondition.revision:
                return Conflicted(precondition.key)
        for listed in batch.ranges:
            self._keys = self._keys or KeyOverlay(self._machine.store, DATA, self.records)
            if not range_holds(listed, self._keys, DATA):
                return Conflicted(listed.prefix)
        if batch.replicated is not None:
            self._replicate(batch.replicated, entry)
        revision = entry.index + self._ahead
        self._write(revision, batch, entry)
        if batch.request is not None:
            self.last_request_index = entry.index
        return Applied(revision)

    def _write(self, revision: int, batch: Batch | Change, entry: Entry) -> None:
        encoded_revision = _U64.pack(revision)
        for put in batch.puts:
            self._change(put.key, encoded_revision + put.value)
        for key in batch.deletes:
            self._change(key, None)
        if batch.request is not None:
            self.requests[batch.request.key] = (entry.cluster_time_ms, batch.request.response)

    def _replicate(self, replicated: Replicated, entry: Entry) -> None:
        """Apply another cluster's changes with their original revisions. Local revisions continue above them."""
        for change in replicated.changes:
            self._write(change.revision, change, entry)
        if replicated.restored_at != self._restored_at:  # the minimum revision of all records
            self.revised = self._machine.keys(KeyClass.CLUSTER.value)
            self._restored_at = replicated.restored_at
        self._ahead = max(self._ahead, replicated.revision - entry.index)

    def _change(self, key: bytes, stored: bytes | None) -> None:
        before = self._stored(key)
        self._content.replace(key, before, stored)
        self.transitions.append(Transition(key, before, stored))
        self.records[key] = stored

    def _revision(self, key: bytes) -> int:
        stored = self._stored(key)
        return 0 if stored is None else max(int(_U64.unpack_from(stored)[0]), self._restored_at)

    def _stored(self, key: bytes) -> bytes | None:
        if key in self.records:
            return self.records[key]
        if key not in self._read:
            self._read[key] = self._machine.stored(key)
        return self._read[key]

    def _remembered(self, request_key: bytes, now_ms: int) -> bytes | None:
        recorded = self.requests.get(request_key)
        if recorded is None:
            return self._machine._remembered(request_key, now_ms)  # noqa: SLF001 - the two are one
        return None if self._machine.has_expired(recorded[0], now_ms) else recorded[1]

    def writes(self) -> tuple[list[tuple[bytes, bytes]], list[bytes]]:
        """Return the puts and deletes that applying these log entries produced."""
        puts: list[tuple[bytes, bytes]] = []
        deletes: list[bytes] = []
        for key, record in self.records.items():
            if record is None:
                deletes.append(DATA + key)
            else:
                puts.append((DATA + key, record))
        for key, (time_ms, response) in self.requests.items():
            puts.append((_REQUEST + key, _U64.pack(time_ms) + response))
            puts.append((_REQUEST_TIME + _U64.pack(time_ms) + key, b""))
        if self._configuration is not None:
            puts.append((_CONFIGURATION, self._configuration))
        return puts, deletes
