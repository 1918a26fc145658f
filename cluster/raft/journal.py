"""The persistent log: pysyncobj's journal interface over a `Store`, with one atomic write per sync.

    "l" index (8 bytes, big-endian) -> Entry
    "m"                             -> format, term, vote, base, last index, the voting flags, the history ID
    "c"                             -> the configuration at the base (`membership.Step`)
    "i"                             -> during a snapshot installation: the new start of the log (`Restart`)
    "p"                             -> the marks of the configurations up to the base (`membership.Mark`)
    "k"                             -> the mark of the latest configuration that is known to be committed
    "o"                             -> present while the node is outdated (`OutdatedRecord`)
    "a"                             -> the node's lineage, if a recovery has abandoned it and no operator has decided
    "w"                             -> present if the state was found corrupt; the node then refuses to start

Entries are also held in memory (`log_entries.py`) until `unload`. After that, they are read again for lagging members.

Truncations, appends, term, vote and compaction accumulate in memory until `begin_sync` writes them as one batch. The
job that it returns makes the batch durable and may run in another thread; `end_sync` records completion. `synced` is
the highest index that may be acknowledged, and `is_vote_durable` is whether term and vote are durable.
"""

from collections.abc import Callable, Sequence

import msgspec
from pysyncobj.journal import Journal as JournalInterface

from holdfast.cluster.raft import membership
from holdfast.cluster.raft.consensus import Outdated
from holdfast.cluster.raft.divergence import REBUILD_ADVICE, REPLACE_NODE_ADVICE
from holdfast.cluster.raft.entries import Entry, Kind, Position, decode_entry, encode_entry, follow, follows
from holdfast.cluster.raft.history import NO_HISTORY, History
from holdfast.cluster.raft.log_entries import LogEntries
from holdfast.cluster.raft.membership import Configuration, ConfigurationHistory, Mark, Marks, Step, compute_mark
from holdfast.cluster.raft.membership_report import MembershipReport
from holdfast.proto.errors import Corruption, Diverged
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.store import Store

FORMAT = 1
_LOG = b"l"
_LOG_END = b"m"
_META = b"m"
_CONFIGURATION = b"c"
_RESTART = b"i"
_MARKS = b"p"
_COMMITTED = b"k"
_OUTDATED = b"o"
_ABANDONED = b"a"
_CONDEMNED = b"w"


class _Meta(msgspec.Struct, frozen=True, array_like=True):
    format: int
    term: int
    vote: str | None
    base: Position
    last_index: int
    log_complete: bool = True
    founded: bool = True
    owed_term: int = 0
    owed_index: int = 0
    history: History = NO_HISTORY


class Restart(msgspec.Struct, frozen=True, array_like=True):
    """The new start of a log: a snapshot's position and the configuration at that position."""

    at: Position
    members: Step


class OutdatedRecord(msgspec.Struct, frozen=True, array_like=True):
    """Why a node is outdated: the report of a peer with a newer membership."""

    state: Outdated
    peer: str
    newer: MembershipReport


def _key(index: int) -> bytes:
    return _LOG + index.to_bytes(8, "big")


def _decode_after(previous: Entry | Position, stored: bytes) -> Entry:
    """Decode the stored entry that follows `previous`. Raises Corruption."""
    index = previous.index + 1
    try:
        entry = decode_entry(stored)
    except MALFORMED as error:
        raise Corruption(f"log entry {index} cannot be decoded; {REBUILD_ADVICE}") from error
    if not follows(previous, entry):
        raise Corruption(f"log entry {index} has a wrong digest; {REBUILD_ADVICE}")
    return entry


class Journal(LogEntries, JournalInterface):
    """The log, the term and the vote of one node.

    initial: the configuration in entry 1 of a new log. None creates an empty log, whose node waits to be contacted.
    cluster_time_ms: returns the cluster time, in milliseconds, for entries appended through pysyncobj's `add`.

    Raises Corruption if the stored log has a gap, a wrong digest or an unknown format, and Diverged if `mark_corrupt`
    has marked it.
    """

    def __init__(self, store: Store, *, initial: Configuration | None) -> None:
        super().__init__()
        self._store = store
        self._term = 0
        self._vote: str | None = None
        self._log_complete = self._founded = False
        self._owed = (0, 0)
        self.history = NO_HISTORY
        """The committed history ID, or else the one that an entry of the log proposes."""
        self.committed_membership_index = 0
        """The index of the latest membership change that is known to be committed, or 0."""
        self.outdated: OutdatedRecord | None = None
        self._abandoned_lineage = store.get(_ABANDONED)
        self._puts: dict[bytes, bytes] = {}
        self._deletes: dict[bytes, None] = {}
        self._meta_changed = False
        self._meta_in_flight = False
        self._in_flight: int | None = None
        self._restart: Restart | None = None
        self.cluster_time_ms: Callable[[], int] = lambda: self.last.cluster_time_ms
        if store.get(_CONDEMNED) is not None:
            raise Diverged(
                "this node stopped because its records were found to be corrupt, and does not start with them"
                " again. " + REPLACE_NODE_ADVICE
            )
        stored = store.get(_META)
        if stored is None:
            self._create(initial)
        else:
            self._load(stored)
        self.synced = self.last_index
        """The last index up to which the log is durable."""

    def _create(self, initial: Configuration | None) -> None:
        if self._store.seek(_LOG, _LOG_END) is not None:
            raise Corruption(f"the log has entries but no header; {REBUILD_ADVICE}")
        self.configurations = ConfigurationHistory(Step())
        self._meta_changed = True
        if initial is not None and initial.members:
            self.append_initial(initial)
        self.sync()

    def append_initial(self, initial: Configuration) -> None:
        """Append entry 1, which holds the founding members, to an empty log."""
        assert self.last_index == 0, "the log is empty"
        payload = membership.encode(initial)
        self.append(follow(self._base, term=0, cluster_time_ms=0, kind=Kind.MEMBERSHIP, payload=payload))

    def _load(self, stored: bytes) -> None:
        restart = self._store.get(_RESTART)
        outdated = self._store.get(_OUTDATED)
        stored_marks = self._store.get(_MARKS)
        stored_committed = self._store.get(_COMMITTED)
        try:
            committed = None if stored_committed is None else msgspec.msgpack.decode(stored_committed, type=Mark)
            self.outdated = None if outdated is None else msgspec.msgpack.decode(outdated, type=OutdatedRecord)
            marks = () if stored_marks is None else msgspec.msgpack.decode(stored_marks, type=Marks)
            self._restart = None if restart is None else msgspec.msgpack.decode(restart, type=Restart)
            meta = msgspec.msgpack.decode(stored, type=_Meta)
            configuration = self._store.get(_CONFIGURATION)
            step = Step() if configuration is None else msgspec.msgpack.decode(configuration, type=Step)
        except MALFORMED as error:
            raise Corruption(f"the log's header cannot be decoded; {REBUILD_ADVICE}") from error
        if meta.format != FORMAT:
            raise Corruption(
                f"the log was written by another version, in format {meta.format}, but this version reads"
                f" format {FORMAT}: start that version again; nothing was changed"
            )
        self._begin_at(meta.base)
        self._term, self._vote = meta.term, meta.vote
        self._log_complete, self._founded = meta.log_complete, meta.founded
        self._owed = (meta.owed_term, meta.owed_index)
        self.history = meta.history
        self.configurations = ConfigurationHistory(step)
        self.configurations.adopt_earlier(marks)  # none if a release without marks has compacted the log further
        for key, value in self._store.scan(_LOG, _LOG_END):
            self._load_entry(key, value)
        if committed is not None and committed in self.configurations.marks:  # a recovery may have truncated it
            self.committed_membership_index = committed.index
        if self.last_index != meta.last_index:
            raise Corruption(
                f"the log ends at index {self.last_index}, but its header says that it should end at {meta.last_index}"
            )
        if self.last.term > self._term:
            raise Corruption(f"the log contains term {self.last.term}, but the node's stored term is only {self._term}")

    def _load_entry(self, key: bytes, value: bytes) -> None:
        expected = self.last_index + 1
        if key != _key(expected):
            raise Corruption(f"the log has a gap at index {expected}; {REBUILD_ADVICE}")
        entry = _decode_after(self.last, value)
        self._hold(entry)
        self._note_configuration(entry)
        self._note_history(entry)

    def _reload(self, at: Position) -> Entry:
        previous, stored = self.at(at.index - 1), self._store.get(_key(at.index))
        assert previous is not None, "an entry follows another entry or the base"
        if stored is None or (entry := _decode_after(previous, stored)).digest != at.digest:
            raise Corruption(f"log entry {at.index} was removed or replaced on disk; {REBUILD_ADVICE}")
        return entry

    def unload(self, applied: int, *, retained_bytes: int) -> None:
        """Free the payloads of the durable entries up to `applied`, except for the last `retained_bytes` of them."""
        end = min(applied, self.synced)
        self._unload(self.before_tail(end, count=end, bytes_max=retained_bytes))

    def _note_configuration(self, entry: Entry) -> None:
        if entry.kind is Kind.MEMBERSHIP:
            try:
                self.configurations.append(entry.index, membership.decode(entry.payload))
            except MALFORMED as error:
                raise Corruption(f"log entry {entry.index} does not contain a valid configuration") from error

    # Changes, in memory until the next sync

    def append(self, entry: Entry) -> None:
        """Append an entry that the caller has verified (`entries.follows`) or created (`entries.follow`)."""
        assert entry.index == self.last_index + 1, "entries are appended in order"
        self._hold(entry)
        key = _key(entry.index)
        self._deletes.pop(key, None)
        self._puts[key] = encode_entry(entry)
        self._note_configuration(entry)
        self._note_history(entry)

    def truncate(self, from_index: int) -> None:
        """Remove the entries from `from_index` on."""
        last_index = self.last_index
        self._cut(from_index)
        for index in range(from_index, last_index + 1):
            self._evict(index)
        self.synced = min(self.synced, self.last_index)
        if self._in_flight is not None:
            self._in_flight = min(self._in_flight, self.last_index)
        self._drop_proposed_history(from_index)
        self.configurations.truncate(from_index)

    def compact(self, to_index: int) -> None:
        """Remove the entries up to and including `to_index`, the new base. The state must be durable up to there."""
        assert self._base.index < to_index <= min(self.synced, self.last_index), "only durable entries are trimmed"
        self.configurations.compact(to_index)
        for index in range(self._base.index + 1, to_index + 1):
            self._evict(index)
        self._trim(to_index)
        self._puts[_CONFIGURATION] = msgspec.msgpack.encode(self.configurations.at(to_index))
        self._store_marks()
        self._meta_changed = True

    def adopt_marks(self, marks: Sequence[Mark]) -> None:
        """Take the marks of the memberships that a snapshot has replaced from those of its sender."""
        self.configurations.adopt_earlier(marks)
        self._store_marks()

    def _store_marks(self) -> None:
        self._set(_MARKS, msgspec.msgpack.encode(self.configurations.marks_until(self._base.index)))

    def _set(self, key: bytes, value: bytes | None) -> None:
        if value is None:
            self._puts.pop(key, None)
            self._deletes[key] = None
        else:
            self._deletes.pop(key, None)
            self._puts[key] = value

    def _evict(self, index: int) -> None:
        self._set(_key(index), None)

    # What the node has learned about its own data.

    def note_commit(self, commit: int) -> None:
        """Record the membership at the commit index, which the state forgets in a power loss. Durable with the next
        sync.
        """
        if self.configurations.index > max(self.committed_membership_index, 1):
            step = self.configurations.at(commit)
            if step.index > max(self.committed_membership_index, 1):
                self.committed_membership_index = step.index
                self._set(_COMMITTED, msgspec.msgpack.encode(compute_mark(step)))

    def record_outdated(self, record: OutdatedRecord | None) -> None:
        """Record why this node is outdated, or with None that it no longer is. Durable with the next sync."""
        self.outdated = record
        self._set(_OUTDATED, None if record is None else msgspec.msgpack.encode(record))

    @property
    def is_abandoned(self) -> bool:
        """Whether a recovery has abandoned this node. A recovery from its own data ends that."""
        return self._abandoned_lineage == self.configurations.current.lineage

    def record_abandoned(self, *, is_abandoned: bool) -> None:
        """Set `is_abandoned`. Durable with the next sync."""
        if is_abandoned != self.is_abandoned:
            self._abandoned_lineage = self.configurations.current.lineage if is_abandoned else None
            self._set(_ABANDONED, self._abandoned_lineage)

    # The history ID (DESIGN.md, "Histories")

    def bind_history(self, history: History) -> None:
        """Record that a history ID is committed. Durable with the next sync."""
        assert not self.history.committed, "a log belongs to one history"
        self.history = msgspec.structs.replace(history, committed=True)
        self._founded = self._meta_changed = True

    def _note_history(self, entry: Entry) -> None:
        if entry.kind is Kind.NOOP and entry.payload and not self.history.id:
            self.history = History(entry.payload, entry.index)

    def _drop_proposed_history(self, from_index: int) -> None:
        if not self.history.committed and self.history.index >= from_index:
            self.history = NO_HISTORY

    # Voting flags (DESIGN.md, "Replaced disks")

    @property
    def log_complete(self) -> bool:
        """Whether the log is known to reflect all of this member's votes and acknowledgements. False for a new log."""
        return self._log_complete

    def mark_log_complete(self) -> None:
        """Record that the log now reflects all of this member's votes and acknowledgements."""
        if not self._log_complete:
            self._log_complete = self._meta_changed = True
            self._owed = (0, 0)

    def mark_log_incomplete(self) -> None:
        """Record that an earlier disk of this member may have sent votes and acknowledgements."""
        if self._log_complete:
            self._log_complete = False
            self._meta_changed = True

    def record_lost_acknowledged(self, term: int, index: int) -> None:
        """Record that the disk lost entries which this member acknowledged, up to `index`, to the leader of `term`."""
        if self._log_complete or self._owed != (term, index):
            self._log_complete, self._founded, self._owed = False, True, (term, index)
            self._meta_changed = True

    def required_index(self, term: int) -> int:
        """Return the index that the log must reach before this member may vote again, after its disk lost entries.

        Only a loss that the leader of `term` reported counts; otherwise the result is 0.
        """
        return self._owed[1] if self._owed[0] == term else 0

    @property
    def founded(self) -> bool:
        """Whether this node has recorded that the cluster is bootstrapped: an entry after the initial one was
        committed.
        """
        return self._founded

    def note_founded(self) -> None:
        """Record that the cluster has committed an entry after the initial one."""
        if not self._founded:
            self._founded = self._meta_changed = True

    def mark_corrupt(self) -> None:
        """Mark the state as corrupt, so that no node starts with this log again.

        The mark is durable on return, independently of pending changes. The caller stops the node. Raises
        StorageFailed.
        """
        self._store.write([(_CONDEMNED, b"")])
        self._store.sync()

    # A snapshot replaces the state and the log, which are separate stores. `announce_restart` is synced before the
    # state is replaced and `restart` follows it, so that a node that crashes in between can tell which state it has.

    @property
    def announced(self) -> Restart | None:
        """The position at which the log will restart, while a snapshot installation is in progress."""
        return self._restart

    def announce_restart(self, restart: Restart) -> None:
        """Record that a snapshot is about to replace the state, and where the log restarts. Durable
        with the next sync.
        """
        self._restart = restart
        self._deletes.pop(_RESTART, None)
        self._puts[_RESTART] = msgspec.msgpack.encode(restart)

    def give_up_restart(self) -> None:
        """Cancel the announced snapshot installation, because the state was not replaced."""
        self._restart = None
        self._puts.pop(_RESTART, None)
        self._deletes[_RESTART] = None

    def restart(self) -> None:
        """Discard all entries and restart the log at the snapshot's position, after a snapshot replaced the state."""
        restart = self._restart
        assert restart is not None, "a restart is announced first"
        assert self._in_flight is None, "no sync is in progress"
        for entry in self._entries:
            self._evict(entry.index)
        self._begin_at(restart.at)
        self.synced = restart.at.index
        self._puts[_CONFIGURATION] = msgspec.msgpack.encode(restart.members)
        self._meta_changed = True
        self.give_up_restart()
        self._drop_proposed_history(0)
        self.configurations.reset(restart.members)

    # Durability

    @property
    def dirty(self) -> bool:
        """Whether the log, term or vote has changes that are not written to disk yet."""
        return bool(self._puts or self._deletes) or self._meta_changed

    @property
    def is_vote_durable(self) -> bool:
        """Whether term and vote are durable."""
        return not (self._meta_changed or self._meta_in_flight)

    def begin_sync(self) -> Callable[[], None]:
        """Write the pending changes as one batch, and return the job that makes it durable. One sync at a time."""
        assert self._in_flight is None, "one sync at a time"
        meta = _Meta(
            FORMAT,
            self._term,
            self._vote,
            self._base,
            self.last_index,
            self._log_complete,
            self._founded,
            *self._owed,
            self.history,
        )
        self._puts[_META] = msgspec.msgpack.encode(meta)
        self._store.write(list(self._puts.items()), list(self._deletes))
        self._puts, self._deletes = {}, {}
        self._meta_in_flight, self._meta_changed = self._meta_changed, False
        self._in_flight = self.last_index
        return self._store.sync

    def end_sync(self) -> None:
        """Record that the sync job succeeded."""
        assert self._in_flight is not None, "a sync was begun"
        self.synced, self._in_flight = self._in_flight, None
        self._meta_in_flight = False

    def sync(self) -> None:
        """Run a complete sync in the calling thread."""
        self.begin_sync()()
        self.end_sync()

    # pysyncobj's interface: commands are (kind byte + payload, index, term), position 0 is the base

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Append a command in this node's term. pysyncobj uses this on becoming leader."""
        assert idx == self.last_index + 1, "entries are appended in order"
        kind = Kind(command[0])
        self.append(
            follow(self.last, term=term, cluster_time_ms=self.cluster_time_ms(), kind=kind, payload=command[1:])
        )

    def __len__(self) -> int:
        return len(self._entries) + 1

    def __getitem__(self, item: int) -> tuple[bytes, int, int]:
        index = range(self._base.index, self.last_index + 1)[item]
        if index == self._base.index:
            return bytes([Kind.NOOP]), index, self._base.term
        entry = self.entry(index)
        return bytes([entry.kind]) + entry.payload, index, entry.term

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:  # noqa: N802, N803
        """Adopt a term and a vote; durable after the next sync."""
        assert term > self._term or (term == self._term and self._vote in (None, votedForNodeId)), "one vote a term"
        self._term, self._vote = term, votedForNodeId
        self._meta_changed = True

    def getCurrentTerm(self) -> int:  # noqa: N802
        """Return the current term."""
        return self._term

    def getVotedForNodeId(self) -> str | None:  # noqa: N802
        """Return the node voted for in the current term."""
        return self._vote

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:  # noqa: N802, N803
        """Do nothing: the commit index is recovered from the state machine, which applies only committed entries."""

    def getRaftCommitIndex(self) -> int:  # noqa: N802
        """Return the index of the last compacted entry, which is committed because only committed entries are
        compacted.
        """
        return self._base.index

    def clear(self) -> None:
        """Raise AssertionError. pysyncobj would call this to wipe the log when it loads a dump."""
        raise AssertionError("pysyncobj tried to clear the Raft log, which Holdfast never allows")

    def deleteEntriesFrom(self, entryFrom: int) -> None:  # noqa: N802, N803
        """Delete the log entries from an offset on. The offset is relative to the start of the uncompacted log."""
        self.truncate(self._base.index + entryFrom)

    def deleteEntriesTo(self, entryTo: int) -> None:  # noqa: N802, N803
        """Delete the log entries up to an offset. The offset is relative to the start of the uncompacted log."""
        self.compact(self._base.index + entryTo)

    def _destroy(self) -> None:
        """Do nothing: the store belongs to the caller."""
