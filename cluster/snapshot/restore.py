"""The leader's side of a restore (`raft/DESIGN.md`, "Restoring").

It checks the keys, ensures that a majority has the content durably, and only then appends the RESTORE entry. Nothing
changes before that.
"""

import asyncio
import hashlib
from collections.abc import Callable, Sequence
from contextlib import closing, nullcontext, suppress
from functools import partial
from itertools import takewhile
from pathlib import Path

import msgspec
import structlog

from holdfast.cluster.drill import in_drill
from holdfast.cluster.raft.consensus import Consensus, ConsensusStatus
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.raft.quorum import is_majority
from holdfast.cluster.raft.restore import FORMAT_WITH_OVERRIDES, Restoration
from holdfast.cluster.replication import records as replication_records
from holdfast.cluster.replication import timelines, undo
from holdfast.cluster.replication.records import (
    BOOKMARK_KEY,
    REPLICATION_STATE_KEY,
    Bookmark,
    Mode,
    ReplicationState,
    Timeline,
)
from holdfast.cluster.replication.restored_state import revoked_sites, without_revoked
from holdfast.cluster.seal.records import KEYRING_KEY, SEAL_KEY, decode_config
from holdfast.cluster.seal.retained_keyrings import MARKER, MARKER_KEY, is_retained_keyring, retention_put
from holdfast.cluster.seal.rotation import REVOCATION_DUE_KEY
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.snapshot import merge
from holdfast.cluster.snapshot.amendments import UNCOMPARED_KEY, Amendments, Compare, Restoring, amend
from holdfast.cluster.snapshot.copies import with_copy_records
from holdfast.cluster.snapshot.distribution import Distribution
from holdfast.cluster.snapshot.safety_copies import SafetyCopies
from holdfast.cluster.snapshot.spool import Spool
from holdfast.proto.errors import Conflict, Corruption, FailedPrecondition, Fatal, HoldfastError, Unavailable
from holdfast.proto.snapshot_file import SnapshotDamaged, SnapshotMetadata, SnapshotReader
from holdfast.storage import restore_id
from holdfast.storage.batch import Precondition, Put
from holdfast.storage.feature_level import level_of
from holdfast.storage.keyring import Keyring, split_link
from holdfast.storage.keys import CLEAR_NAMES_END

BARRIER_TIMEOUT_S = 10.0
APPLY_TIMEOUT_S = 120.0
"""How long the leader waits for its RESTORE entry to be applied."""

_UNSEAL_FIRST = "unseal the nodes, then use a token from the snapshot to "
_WITHOUT_KEYS = (
    " Without the snapshot's unseal keys, move that file out of the data directory, and restore it into a new cluster."
    " Either way, the previous unseal keys open it."
)
_DATA_BEFORE_COPY = (
    "A secondary saved this snapshot during a full copy from its primary, so its data from before that copy was"
    " restored. That data can be much older than the snapshot. If you have a recent snapshot of the primary, restore"
    " that one instead."
)
_UNKNOWN_ENDINGS = (
    "This cluster cannot know {which} the removals and revocations since the snapshot, because {reason}. A person who"
    " was removed since can log in, and a credential that was revoked since works: find them in the audit log, and"
    " remove or revoke them again."
)
_UNRELATED = _UNKNOWN_ENDINGS.format(which="of", reason="it is new, or its data has other keys")
_DAMAGED = _UNKNOWN_ENDINGS.format(which="all", reason="a part of its data could not be compared")
_UNDECIDED = (
    "The snapshot has credentials that the replaced data rejects ({count:,}). They were either revoked, or issued in a"
    " history that this cluster never had, so they work: review them with `holdfast operator raft snapshot repair`."
)

_log = structlog.stdlib.get_logger(__name__)


class Restored(msgspec.Struct, frozen=True):
    """The result of a restore. `index` is its log index; `prepared` lists the members that had staged it by then."""

    index: int
    snapshot_index: int
    keys_replaced: bool
    prepared: tuple[str, ...]
    unprepared: tuple[str, ...]
    drill: bool = False
    """Whether the cluster is now in a drill."""
    safety_copy: str = ""
    """Where the replaced data is, and how to return to it; empty if no copy was saved."""
    warnings: tuple[str, ...] = ()
    kept_count: int = 0
    """The number of removals and revocations since the snapshot that stay in effect."""


class Head(msgspec.Struct, frozen=True):
    """The metadata, the seal, the keyrings and the replication state, which come first in a snapshot file."""

    metadata: SnapshotMetadata
    seal: bytes
    keyring: bytes
    retained: tuple[bytes, ...] = ()
    replication: ReplicationState | None = None
    timeline: Timeline = ()
    unfinished_copy: Bookmark | None = None


class _Plan(msgspec.Struct, frozen=True):
    """How a snapshot is restored."""

    replace_keys: bool = False
    """Whether the cluster takes the snapshot's seal, keyring and identity."""
    merge: bool = False
    """Whether the snapshot is from another cluster of the replication set, so that only its data is restored."""
    retained: tuple[Put, ...] = ()
    """The records that add those of its data keys which this cluster lacks."""


class _Staged(msgspec.Struct, frozen=True):
    """A file that this node and these other members have unpacked."""

    sha256: bytes
    members: list[str]


class Restorer:
    """Runs snapshot restores on the leader, one at a time.

    check_writes: raises Unavailable on a replication primary that `stop-writes-after` has halted.
    check_whole: raises Unavailable on a secondary during a full copy from its primary.
    compare: finds what must be restored together with a snapshot.
    """

    def __init__(
        self,
        raft: RaftNode,
        consensus: Consensus,
        seal: SealManager,
        distribution: Distribution,
        *,
        node_id: str,
        check_writes: Callable[[], None] = lambda: None,
        check_whole: Callable[[], None] = lambda: None,
        safety_copies: SafetyCopies | None = None,
        compare: Compare | None = None,
    ) -> None:
        self._raft = raft
        self._consensus = consensus
        self._seal = seal
        self._distribution = distribution
        self._node_id = node_id
        self._check_writes = check_writes
        self._check_whole = check_whole
        self._safety_copies = safety_copies
        self._compare = compare
        self._lock = asyncio.Lock()

    async def restore(
        self,
        sha256: bytes,
        *,
        holder: str,
        force: bool,
        drill: bool = False,
        skip_safety_copy: bool = False,
        revive: bool = False,
    ) -> Restored:
        """Replace the cluster's state with the snapshot file that has this SHA-256.

        holder: the id of the node that has the file.
        force: restore the file even if its keys differ from the cluster's.
        drill: put the cluster into a drill.
        revive: also undo the removals and revocations since the snapshot.

        Raises FailedPrecondition if the keys do not match, Unavailable if no majority can unpack the file, NotLeader or
        Conflict; nothing was changed in these cases. May also raise OutcomeUnknown.
        """
        if self._lock.locked():
            raise Conflict("a restore is in progress: wait until it is done, and check its outcome")
        async with self._lock:
            self._check_writes()  # fail before the file is distributed
            sha256, head = await self._fetch(sha256, [holder])
            plan = await self._plan(head, force=force)
            if plan.merge:
                await self._check_decryptable(sha256, head)
            staged_at = self._key_revisions()
            staged = await self._stage(sha256, head, plan, self._distribution.others())
            # From here on, no key is rotated and no lease is issued.
            async with self._raft.exclusive(timeout_s=BARRIER_TIMEOUT_S):
                self._check_whole()  # a copy may have begun while the file was staged
                checked_at = self._key_revisions()
                was_merged = plan.merge
                plan = await self._plan(head, force=force)
                if plan.merge != was_merged or (plan.merge and staged_at != checked_at):
                    staged = await self._stage(sha256, head, plan, staged.members)
                restoration = self._restoration(staged.sha256, head, plan, checked_at)
                restoration = with_copy_records(restoration, self._raft.state, head.seal, drill=drill)
                amendments, warnings = await self._compare_with(restoration, head, revive=revive)
                restoration = await self._amend(restoration, head, amendments)
                if restoration.sha256 != staged.sha256:
                    staged = await self._distribute(restoration.sha256, staged.members)
                index, safety_copy = await self._append(restoration, head, skip_safety_copy=skip_safety_copy)
            return Restored(
                index=index,
                snapshot_index=head.metadata.index,
                keys_replaced=plan.replace_keys,
                prepared=(self._node_id, *staged.members),
                unprepared=tuple(member for member in self._distribution.others() if member not in staged.members),
                drill=in_drill(self._raft.state),
                safety_copy=safety_copy,
                warnings=warnings if head.unfinished_copy is None else (_DATA_BEFORE_COPY, *warnings),
                kept_count=len(amendments.kept),
            )

    async def preview(self, sha256: bytes) -> tuple[Amendments, tuple[str, ...]]:
        """Return what the restore of a file at any member would keep, and its warnings. Writes continue meanwhile."""
        sha256, head = await self._fetch(sha256, self._distribution.others())
        plan = await self._plan(head, force=True)
        restoration = Restoration(await self._merge(sha256, head, plan), plan.replace_keys, ())
        return await self._compare_with(restoration, head, revive=False)

    async def _fetch(self, sha256: bytes, holders: Sequence[str]) -> tuple[bytes, Head]:
        """Fetch a file, and return the SHA-256 of the state that it stands for."""
        spool = self._distribution.spool
        await self._distribution.fetch(sha256, holders)
        head = await self._distribution.work(partial(read_head, spool.path(sha256)))
        if head.unfinished_copy is not None:
            sha256 = await self._distribution.work(partial(_roll_back_copy, spool, sha256, head.unfinished_copy))
        return sha256, head

    async def _check_decryptable(self, sha256: bytes, head: Head) -> None:
        """Raise FailedPrecondition if another cluster's snapshot needs a retained keyring that this one cannot open.

        Most retained keyrings are not needed, which only the records can show.
        """
        (stored,) = self._raft.state.values([KEYRING_KEY])
        assert stored is not None, "its keys were compared"
        theirs, *older = (split_link(stored)[0] + split_link(wrapped)[1] for wrapped in (head.keyring, *head.retained))
        with suppress(Corruption):
            for wrapped in older:
                self._seal.open_keyring(wrapped, ()).close()
            return
        path = self._distribution.spool.path(sha256)
        with closing(self._seal.open_keyring(theirs, older)) as keyring:
            undecryptable = await self._distribution.work(partial(merge.count_undecryptable, path, keyring))
        if undecryptable:
            raise FailedPrecondition(
                f"{undecryptable} of the snapshot's records need keys from before a root key rotation, which this"
                " cluster lacks because it joined later; nothing was changed: restore a later snapshot, or restore"
                " this one into a new cluster"
            )

    async def _stage(self, sha256: bytes, head: Head, plan: _Plan, members: Sequence[str]) -> _Staged:
        return await self._distribute(await self._merge(sha256, head, plan), members)

    async def _merge(self, sha256: bytes, head: Head, plan: _Plan) -> bytes:
        """Return the SHA-256 of the file with this cluster's own records, if the plan merges them."""
        if not plan.merge:
            return sha256
        own = merge.own_records(self._raft.state, self._seal.barrier)
        return await self._distribution.work(partial(merge.merge, self._distribution.spool, sha256, head.metadata, own))

    def _restoration(self, sha256: bytes, head: Head, plan: _Plan, unchanged: tuple[Precondition, ...]) -> Restoration:
        restoration = Restoration(sha256, plan.replace_keys, unchanged)
        if plan.replace_keys:
            return self._with_revocations(restoration, head)
        if plan.retained:
            return msgspec.structs.replace(restoration, overrides=plan.retained, format=FORMAT_WITH_OVERRIDES)
        return restoration

    async def _compare_with(
        self, restoration: Restoration, head: Head, *, revive: bool
    ) -> tuple[Amendments, tuple[str, ...]]:
        """Compare a snapshot with the current state. Also return a warning if access may come back unnoticed."""
        if self._compare is None:
            return Amendments({}, is_complete=False), ()
        if (keyring := self._open_related_keyring(head)) is None:
            return Amendments({}, is_complete=False), (_UNRELATED,)
        state = self._raft.state
        with closing(keyring):
            restoring = Restoring(
                path=self._distribution.spool.path(restoration.sha256),
                metadata=head.metadata,
                restore_id=restore_id.restore_put(state.applied.digest, restoration.sha256).value,
                revision=state.applied.index + state.ahead,
                may_be_ahead=self._may_be_ahead(head),
                revives=revive,
            )
            barrier = None if restoration.replace_keys else self._seal.barrier
            amendments = await self._compare(restoring, keyring, barrier)
        warnings = (_UNDECIDED.format(count=amendments.undecided_count),) if amendments.undecided_count else ()
        return amendments, warnings if amendments.is_complete else (_DAMAGED, *warnings)

    async def _amend(self, restoration: Restoration, head: Head, amendments: Amendments) -> Restoration:
        """Return a restore with a new ID that keeps the result of the comparison, or records that it is incomplete."""
        if self._compare is None:
            return restoration
        state = self._raft.state
        spool = self._distribution.spool
        markers = [restore_id.restore_put(state.applied.digest, restoration.sha256)]
        if not amendments.is_complete or state.get(UNCOMPARED_KEY) is not None:
            _log.warning("restore_not_compared")
            markers.append(Put(UNCOMPARED_KEY, head.metadata.created.encode()))
        overrides = (*restoration.overrides, *markers)
        restoration = msgspec.structs.replace(restoration, overrides=overrides, format=FORMAT_WITH_OVERRIDES)
        if not amendments.records:
            return restoration
        sha256 = await self._distribution.work(partial(amend, spool, restoration.sha256, amendments.records))
        return msgspec.structs.replace(restoration, sha256=sha256)

    def _open_related_keyring(self, head: Head) -> Keyring | None:
        """Return the snapshot's keyring, or None unless the snapshot is a state of the same data that can be read."""
        (stored,) = self._raft.state.values([KEYRING_KEY])
        assert stored is not None, "its keys were compared"
        own = (head.keyring, *head.retained)
        relinked = [split_link(stored)[0] + split_link(wrapped)[1] for wrapped in own]
        for wrapped, *older in (own, relinked):
            with suppress(Corruption):
                keyring = self._seal.open_keyring(wrapped, older)
                if self._seal.barrier.keyring.succeeds(keyring):
                    return keyring
                keyring.close()
        return None

    async def _append(self, restoration: Restoration, head: Head, *, skip_safety_copy: bool) -> tuple[int, str]:
        """Save a safety copy and commit the RESTORE entry. Return the entry's index and the copy's description."""
        copies = self._safety_copies
        async with nullcontext() if copies is None else copies.protect(skip=skip_safety_copy) as copy:
            self._check_writes()
            _log.warning("restore_begins", snapshot_index=head.metadata.index, keys_replaced=restoration.replace_keys)
            index = await self._raft.restore(restoration, timeout_s=APPLY_TIMEOUT_S)
        if copy is None:
            return index, ""
        return index, copy.describe(_UNSEAL_FIRST, _WITHOUT_KEYS) if restoration.replace_keys else copy.describe()

    def _key_revisions(self) -> tuple[Precondition, ...]:
        return tuple(Precondition(key, self._raft.state.revision(key)) for key in (KEYRING_KEY, MARKER_KEY))

    async def _plan(self, head: Head, *, force: bool) -> _Plan:
        """Decide whose keys the cluster has after the restore.

        Raise FailedPrecondition if the file's keys differ and `force` is not set, and always for a file of a higher
        feature level, which some members may not support.
        """
        await self._consensus.read_barrier(timeout_s=BARRIER_TIMEOUT_S)
        self._raft.state.feature_level.require(level_of(head.seal), "this snapshot")
        if (plan := await self._plan_for_replication_set(head, force=force)) is not None:
            return plan
        problem = await self._key_problem(head)
        if problem and not force:
            if self._can_retain_keys(head):
                return _Plan(retained=self._retain((head.keyring, *head.retained)))
            raise FailedPrecondition(
                f"{problem}; nothing was changed. To restore it anyway, with its own keys, add -force: all"
                " nodes are then sealed, and must be unsealed with the snapshot's key shares"
            )
        if problem:
            return _Plan(replace_keys=True)
        return _Plan(retained=self._retain_again(head.keyring, head.retained))

    def _can_retain_keys(self, head: Head) -> bool:
        """Return whether a snapshot is this cluster's own, and its data keys can be added to the current ones."""
        if head.metadata.cluster_id != self._seal.status().cluster_id:
            return False
        with suppress(Corruption), closing(self._seal.open_keyring(head.keyring, ())) as earlier:
            return self._seal.barrier.keyring.succeeds(earlier)
        return False

    async def _plan_for_replication_set(self, head: Head, *, force: bool) -> _Plan | None:
        """Plan the restore of a snapshot that another cluster with the same keys saved; None for any other snapshot."""
        seal, keyring, stored = self._raft.state.values([SEAL_KEY, KEYRING_KEY, REPLICATION_STATE_KEY])
        if seal is None or keyring is None or decode_config(seal).cluster_id == head.metadata.cluster_id:
            return None
        current = None if stored is None else replication_records.decode(stored, ReplicationState)
        await self._seal.refresh()
        link = split_link(keyring)[0]  # the snapshot's own link needs the other cluster's root key
        theirs, *older = (link + split_link(wrapped)[1] for wrapped in (head.keyring, *head.retained))
        try:
            with closing(self._seal.open_keyring(theirs, older)) as earlier:
                ours = self._seal.barrier.keyring
                related, covered = ours.succeeds(earlier), ours.covers(earlier)
        except Corruption:
            related = covered = False
        name = head.metadata.cluster_name
        if not related:
            if current is not None and any(
                site.cluster_id == head.metadata.cluster_id for site in current.known_sites()
            ):
                raise FailedPrecondition(
                    f"the snapshot is from {name}, which replicates with this cluster, but has keys that this cluster"
                    f" lacks. A forced restore would make this cluster a second {name}; nothing was changed: restore"
                    " the snapshot into a new cluster, or disable replication here first"
                )
            return None
        problem = "" if covered else "the snapshot needs data keys that this cluster does not have"
        if _serves_own_tokens(head.replication):
            problem = "a performance secondary saved the snapshot, so it has that cluster's tokens and may be filtered"
        elif _serves_own_tokens(current):
            problem = f"the snapshot would give this performance secondary the tokens and leases of {name}"
        if problem and not force:
            raise FailedPrecondition(
                f"{problem}; nothing was changed. To restore its data anyway, add -force: this cluster keeps its"
                " identity and its unseal keys"
            )
        if covered:
            return _Plan(merge=True, retained=self._retain_again(theirs, older))
        return _Plan(merge=True, retained=self._retain((theirs, *older)))

    def _retain(self, keyrings: Sequence[bytes]) -> tuple[Put, ...]:
        """Return the records that retain a snapshot's keyrings.

        They are wrapped again, because a secondary that joined after a root key rotation lacks earlier wrapping keys.
        """
        puts = [MARKER]
        for wrapped in dict.fromkeys(keyrings):
            with suppress(Corruption):  # as in `Keyring.unwrap`, such a keyring adds no key
                puts.append(retention_put(self._seal.rewrap_keyring(wrapped)))
        return tuple(puts)

    def _retain_again(self, keyring: bytes, older: Sequence[bytes]) -> tuple[Put, ...]:
        """Like `_retain`, for a snapshot whose keys this cluster has. Empty if they are all in the current keyring.

        A keyring that is already retained may be under a wrapping key that a secondary lacks.
        """
        (stored,) = self._raft.state.values([KEYRING_KEY])
        assert stored is not None, "its keys were compared"
        with (
            closing(self._seal.open_keyring(stored, ())) as current,
            closing(self._seal.open_keyring(keyring, older)) as earlier,
        ):
            return () if current.covers(earlier) else self._retain((keyring, *older))

    def _with_revocations(self, restoration: Restoration, head: Head) -> Restoration:
        """Return the restore entry's payload, amended so that restoring the snapshot's keys revives no revoked
        secondary.
        """
        unchanged = Precondition(REPLICATION_STATE_KEY, self._raft.state.revision(REPLICATION_STATE_KEY))
        overrides = (*self._surviving_revocations(head), *self._timeline_after(head))
        return msgspec.structs.replace(
            restoration,
            preconditions=(*restoration.preconditions, unchanged),
            overrides=overrides,
            format=FORMAT_WITH_OVERRIDES if overrides else restoration.format,
        )

    def _may_be_ahead(self, head: Head) -> bool:
        """See `Restoring.may_be_ahead`."""
        state = self._raft.state
        is_own = head.metadata.cluster_id == self._seal.status().cluster_id
        ours = timelines.read(state, timelines.OWN_KEY)
        ids = {segment.id for segment in ours}
        if head.timeline and (head.timeline[-1].id in ids or len(ours) < timelines.SEGMENTS_KEPT):
            return not timelines.includes_snapshot(ours, head.timeline, snapshot_index=head.metadata.index)
        return not is_own or head.metadata.index > state.applied.index

    def _timeline_after(self, head: Head) -> tuple[Put, ...]:
        """Return the record that tells secondaries whether a forced restore continues the log that they follow."""
        state = self._raft.state
        seal, own = state.values([SEAL_KEY, timelines.OWN_KEY])
        if seal is None or head.replication is None:
            return ()
        if decode_config(seal).cluster_id == head.metadata.cluster_id:
            return () if own is None else (Put(timelines.OWN_KEY, own),)
        marker_id = hashlib.sha256(seal + state.applied.digest).hexdigest()[:16]
        timeline = timelines.rebuilt(head.timeline, snapshot_index=head.metadata.index, marker_id=marker_id)
        return (timelines.put(timelines.OWN_KEY, timeline),)

    def _surviving_revocations(self, head: Head) -> tuple[Put, ...]:
        """Return the records that keep revoked secondaries revoked after a forced restore of this cluster's own
        snapshot.
        """
        seal, stored = self._raft.state.values([SEAL_KEY, REPLICATION_STATE_KEY])
        if seal is None or decode_config(seal).cluster_id != head.metadata.cluster_id:
            return ()
        earlier = head.replication
        current = None if stored is None else replication_records.decode(stored, ReplicationState)
        revoked = [] if earlier is None else revoked_sites(earlier, current)
        overrides = []
        if earlier is not None:
            overrides.append(Put(REPLICATION_STATE_KEY, replication_records.encode(without_revoked(earlier, current))))
        # A secondary that joined after the snapshot and was revoked knows the snapshot's data keys too.
        exposed = revoked or self._seal.barrier.keyring.oldest_token_term or self._raft.state.get(REVOCATION_DUE_KEY)
        if exposed and (earlier is None or earlier.following is None):
            overrides.append(Put(REVOCATION_DUE_KEY, b"\x01"))
        return tuple(overrides)

    async def _key_problem(self, head: Head) -> str:
        seal_record, keyring_record = await self._consensus.get(SEAL_KEY), await self._consensus.get(KEYRING_KEY)
        if seal_record is None or keyring_record is None:
            raise Corruption("an unsealed cluster has no seal or no keyring in its state: restore it with -force")
        ours = decode_config(seal_record.value)
        if ours.cluster_id != head.metadata.cluster_id:
            return f"the snapshot is from another cluster ({head.metadata.cluster_name}, {head.metadata.cluster_id})"
        await self._seal.refresh()
        current = self._seal.open_keyring(keyring_record.value)
        try:
            earlier = self._seal.open_keyring(head.keyring, head.retained)
        except Corruption:
            return (
                "the snapshot's keyring cannot be decrypted with this cluster's root key, which has been replaced since"
            )
        if not current.covers(earlier):
            return "the snapshot needs data keys that this cluster does not have"
        return ""

    async def _distribute(self, sha256: bytes, members: Sequence[str]) -> _Staged:
        """Stage the file here and on other members. Raise Unavailable unless a majority of the voters succeeds."""
        await self._distribution.prepare(sha256, [self._node_id])
        outcomes = await asyncio.gather(*(self._prepare_one(member, sha256) for member in members))
        prepared = [self._node_id, *(member for member, done in zip(members, outcomes, strict=True) if done)]
        voters = _voters(self._consensus.status())
        if not is_majority(sum(voter in prepared for voter in voters), len(voters)):
            raise Unavailable(
                "the snapshot could not be copied to a majority of the nodes; nothing was changed: check that"
                " they are running, reachable and have free disk space, then try again"
            )
        return _Staged(sha256, prepared[1:])

    async def _prepare_one(self, member: str, sha256: bytes) -> bool:
        try:
            await self._distribution.prepare_on(member, sha256, self._node_id)
        except HoldfastError as error:  # a peer's Fatal must not stop this node
            _log.warning("member_not_prepared", member=member, reason=error.reason, message=error.message)
            return False
        return True


def read_head(path: Path) -> Head:
    """Read the metadata, the seal and the keyring of a verified file. Blocks. Raises SnapshotDamaged."""
    records: dict[bytes, bytes] = {}
    with path.open("rb") as file:
        reader = SnapshotReader(file)
        for key, value in reader.records():
            if key >= CLEAR_NAMES_END:
                break
            records[key] = value
    if SEAL_KEY not in records or KEYRING_KEY not in records:
        raise SnapshotDamaged(
            "the snapshot has no seal or no keyring, so it could never be unsealed: use another snapshot"
        )
    try:
        config = decode_config(records[SEAL_KEY])
        stored = records.get(REPLICATION_STATE_KEY)
        replication = None if stored is None else replication_records.decode(stored, ReplicationState)
        timeline = timelines.decode(records.get(timelines.OWN_KEY))
        unfinished_copy = undo.unfinished_copy(stored, records.get(BOOKMARK_KEY))
    except Fatal as error:
        raise SnapshotDamaged(f"the snapshot's seal cannot be used: {error.message}") from None
    if config.cluster_id != reader.metadata.cluster_id:
        raise SnapshotDamaged("the snapshot's metadata and its seal name different clusters: use another snapshot")
    retained = tuple(value for key, value in records.items() if is_retained_keyring(key))
    seal, keyring = records[SEAL_KEY], records[KEYRING_KEY]
    return Head(reader.metadata, seal, keyring, retained, replication, timeline, unfinished_copy)


def _roll_back_copy(spool: Spool, sha256: bytes, bookmark: Bookmark) -> bytes:
    """Store a file with a secondary's data from before its unfinished full copy, and return its SHA-256. Blocks."""
    clear = takewhile(lambda record: record[0] < CLEAR_NAMES_END, merge.read_records(spool.path(sha256)))
    try:
        changes = undo.snapshot_changes(bookmark, clear)
    except Fatal as error:  # concerns the file, not the node's state
        raise SnapshotDamaged(f"the snapshot cannot be used: {error.message}") from None
    if changes is None:
        raise FailedPrecondition(
            "a secondary saved the snapshot while it had only a part of its primary's data; nothing was changed:"
            " restore a snapshot of the primary, or one that the secondary saved at another time"
        )
    return amend(spool, sha256, changes)


def _serves_own_tokens(replication_state: ReplicationState | None) -> bool:
    """Return whether a cluster is a performance secondary, or the DR secondary of one."""
    if replication_state is None or (following := replication_state.following) is None:
        return False
    return following.mode is Mode.PERFORMANCE or following.upstream is not None


def _voters(status: ConsensusStatus) -> Sequence[str]:
    return [peer.member.node_id for peer in status.peers if peer.member.voter]
