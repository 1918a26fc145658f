"""The secondary's side of replication: its leader pulls changes from the primary and commits them through Raft."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass

import msgspec
import structlog
from msgspec.structs import replace

from holdfast.cluster.beat import until_beat_s
from holdfast.cluster.peer.remote import OtherClusters
from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication import deletions, forks, own_revisions, timelines, top_position, undo, wire
from holdfast.cluster.replication.checksum import ReplicatedTotal
from holdfast.cluster.replication.copying import FullCopy
from holdfast.cluster.replication.records import (
    BOOKMARK_KEY,
    CANARY_KEY,
    REPLICATION_STATE_KEY,
    Bookmark,
    Canary,
    Mode,
    ReplicationState,
    Site,
    Timeline,
    TopPosition,
    decode,
    encode,
)
from holdfast.cluster.replication.remote_primary import PrimaryError, RemotePrimary
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.records import KEYRING_KEY, PUBLIC_KEY
from holdfast.cluster.seal.retained_keyrings import MARKER, retention_puts
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.batch import Batch, Change, Precondition, Put, Replicated
from holdfast.storage.feature_level import NEWEST_LEVEL, SEAL_KEY, FeatureLevel, with_level
from holdfast.storage.key_wrapping import can_open, split_link

IDLE_S = 1.0
"""The pause between replication steps when this node has nothing to receive, in seconds."""

RETRY_DELAY_S = 0.2
"""The pause after a request to the primary failed."""

PULL_BYTES = 1024 * 1024
WAIT_MS = 1000
"""The long-poll timeout of a pull."""

COMMIT_S = 10.0

ROLL_BACK_AFTER_S = 10.0
"""How long a performance secondary waits for an unreachable primary during a full copy, in seconds.

It then undoes the partial copy and serves its earlier data again.
"""

BOOKMARK_INTERVAL_S = 30.0
"""How often a secondary stores its position in the primary's log while that log advances without changes."""

_KEYRING_UNREADABLE = (
    "the primary's keyring is wrapped under a key that this cluster was not given, because one of the two missed a root"
    " key rotation. This cluster's data stays readable. Create a new secondary token, and run update-primary here"
)

_log = structlog.stdlib.get_logger(__name__)


class StateChanged(Exception):
    """The replication state, or the stored position in the primary's log, changed concurrently. The
    step must restart.
    """


@dataclass
class Progress:
    """Replication progress on a secondary's leader.

    state: waiting, copying, following or refused.
    head: the primary's latest known log index.
    current_s: the send time of the last pull that left this cluster up to date.
    received: the number of records received.
    trouble: the last error; empty after recovery.
    primary_level: the feature level in the primary's latest response.
    primary_fenced: whether the primary says that `stop-writes-after` has stopped it.
    peers_head: the primary's log index of the `Peers` that last came with the data. Earlier reports are outdated.
    """

    state: str = "waiting"
    head: int = 0
    current_s: float = float("-inf")
    heard_s: float = float("-inf")
    received: int = 0
    compared: int = 0
    repaired: int = 0
    checked_at: int = 0
    trouble: str = ""
    primary_level: int = NEWEST_LEVEL
    primary_fenced: bool = False
    peers_head: int = 0


class Receiver:
    """Receives a primary's changes and full copies. It is active only on a secondary's leader."""

    def __init__(
        self,
        raft: RaftNode,
        network: OtherClusters,
        state_tracker: ReplicationStateTracker,
        total: ReplicatedTotal,
        runtime: Runtime,
    ) -> None:
        self._raft = raft
        self._total = total
        self._network = network
        self._state_tracker = state_tracker
        self._runtime = runtime
        self._primary: RemotePrimary | None = None
        self._woken: list[asyncio.Event] = []
        self._reached = 0
        self._advance = asyncio.Event()
        self._seen = 0  # the bookmark revision that this node continues from
        self._segment = ""  # the open segment of the primary's timeline as stored here
        self._stalled_since_s: float | None = None  # the first failure since the last commit
        self.progress = Progress()
        self.canary: Canary | None = None
        """The primary's latest canary (a periodic write that measures replication latency) that this cluster committed.
        """

    # LeaderLoop interface

    async def step(self) -> float:
        """Run a full copy from the primary, or stream its changes. Return the time until the next step."""
        replication_state = self._state_tracker.following
        if (
            replication_state is None
            or replication_state.promoting
            or replication_state.primary is None
            or not self._leads
        ):
            await self._leave()
            return IDLE_S
        primary = await self._reach(replication_state.primary)
        try:
            self._seen = self._raft.state.revision(BOOKMARK_KEY)
            bookmark = self.bookmark
            if bookmark is None or self._must_copy(bookmark, replication_state):
                await self._copy(primary, replication_state, bookmark)
            else:
                await self._follow(primary, bookmark, replication_state)
        except forks.Forked:
            await self._stop_at_fork(replication_state)
            return IDLE_S
        except PrimaryError as trouble:
            if self.forked:
                await self._stop_at_fork(replication_state)
                return IDLE_S
            if str(trouble) != self.progress.trouble:
                _log.warning("primary_trouble", message=str(trouble))
            self.progress.trouble = str(trouble)
            self.progress.state = "refused" if trouble.rejected else "waiting"
            if replication_state.mode is Mode.PERFORMANCE:
                await self._roll_back_if_stalled()
            return IDLE_S if trouble.rejected else RETRY_DELAY_S
        except StateChanged:
            return RETRY_DELAY_S
        return 0.0

    def rest(self) -> Callable[[float], Awaitable[None]]:
        """Return a sleep function for a background loop. A call to `wake` ends its current or next sleep."""
        woken = asyncio.Event()
        self._woken.append(woken)

        async def rest(seconds: float) -> None:
            try:
                async with asyncio.timeout(until_beat_s(seconds)):
                    await woken.wait()
            except TimeoutError:
                pass
            woken.clear()

        return rest

    def wake(self) -> None:
        """Wake the loops after a change of the replication state or the leader."""
        for woken in self._woken:
            woken.set()

    async def stop(self) -> None:
        """Close the connections to the primary."""
        await self._leave()

    # State

    @property
    def bookmark(self) -> Bookmark | None:
        """This cluster's position in the primary's log; None if it never had a primary. Raises Corruption."""
        record = self._raft.state.get(BOOKMARK_KEY)
        bookmark = None if record is None else decode(record.value, Bookmark)
        if bookmark is not None and not bookmark.whole and bookmark.restored_at != self._raft.state.restored_at:
            return replace(bookmark, usable=False)  # release 0.8.0 restored a copy halfway, which cannot be undone
        return bookmark

    @property
    def current(self) -> Bookmark | None:
        """This secondary's position in its primary's log, or None if a restore of this cluster has invalidated it."""
        bookmark = self.bookmark
        return bookmark if bookmark is not None and bookmark.restored_at == self._raft.state.restored_at else None

    @property
    def forked(self) -> bool:
        """Whether this secondary has stopped because its primary lacks data that it has."""
        bookmark = self.bookmark if self._state_tracker.secondary else None
        return bookmark is not None and bookmark.forked

    @property
    def state(self) -> StateMachine:
        """This node's state machine."""
        return self._raft.state

    @property
    def primary(self) -> RemotePrimary | None:
        """The client for the current primary, while this node is receiving from it.

        After a change of primary, a pull from the previous one may still be in progress. That cluster must get no
        further status reports, because it may know this cluster under the same ID and in another role.
        """
        following = self._state_tracker.following
        site = None if following is None else following.primary
        if self._primary is None or site is None or site.cluster_id != self._primary.site.cluster_id:
            return None
        return self._primary

    @property
    def lag_s(self) -> float:
        """An upper bound of the replication lag."""
        return max(0.0, self._runtime.monotonic() - self.progress.current_s)

    @property
    def _leads(self) -> bool:
        return bool(self._raft.leader_term())

    def _must_copy(self, bookmark: Bookmark, replication_state: ReplicationState) -> bool:
        return (
            not bookmark.digest
            or bookmark.copying
            or bookmark.epoch != replication_state.epoch.id
            or bookmark.restored_at != self._raft.state.restored_at
        )

    async def _reach(self, site: Site) -> RemotePrimary:
        if self._primary is None or self._primary.site != site:
            is_same_cluster = self._primary is not None and self._primary.site.cluster_id == site.cluster_id
            progress = self.progress
            await self._leave()
            if is_same_cluster:  # a promotion needs to know when this cluster was last up to date
                self.progress = progress
            self._primary = RemotePrimary(self._network, site, self._runtime.rng)
        return self._primary

    async def _leave(self) -> None:
        primary, self._primary = self._primary, None
        if primary is not None:
            self.progress = Progress()
            await primary.close()

    async def _stop_at_fork(self, replication_state: ReplicationState) -> None:
        """Store the stop, because the primary's log will grow past this cluster's position and hide the fork."""
        if self.progress.trouble != forks.STOPPED:
            _log.error("replication_forked", message=forks.STOPPED)
        self.progress.state, self.progress.trouble = "refused", forks.STOPPED
        if (bookmark := self.bookmark) is not None and not bookmark.forked:
            if forks.is_restored(self._raft.state, bookmark):
                bookmark = replace(bookmark, restored_at=0)  # it must still differ after this write
            with suppress(StateChanged):
                stopped = Put(BOOKMARK_KEY, encode(replace(bookmark, forked=True)))
                self._seen = await self._propose(Batch(puts=(stopped,)))
        if replication_state.mode is Mode.PERFORMANCE:
            await self._roll_back_if_stalled()

    # The copy

    async def _copy(self, primary: RemotePrimary, replication_state: ReplicationState, before: Bookmark | None) -> None:
        if self.forked:
            raise forks.Forked
        self.progress.state = "copying"
        self._reached = 0  # it may be a revision of another primary
        before = before or Bookmark(epoch="", usable=True, restored_at=self._raft.state.restored_at)
        if not before.held(self._raft.state.restored_at).behind:
            await self._delete_replaced()
        async for batch in own_revisions.rewriting_batches(self._raft.state, replication_state.mode):
            await self._propose(batch)
        await deletions.drop_overwritten(self._raft.state, self._propose)
        _log.info("replication_copies", primary=primary.site.name, node=primary.node)
        copying = FullCopy(self._raft, primary, replication_state, self.progress, self.commit, before=before)
        bookmark = await copying.run(self._store_peers)
        if bookmark.whole:
            await self._delete_replaced()
        _log.info("replication_copied", index=bookmark.index, records=self.progress.received)

    async def _apply_filter_change(self, primary: RemotePrimary, before: Bookmark, pulled: wire.Pulled) -> None:
        replication_state = self._state_tracker.following
        assert replication_state is not None
        self.progress.state = "copying"
        await self._delete_replaced()
        await deletions.drop_overwritten(self._raft.state, self._propose)
        copying = FullCopy(self._raft, primary, replication_state, self.progress, self.commit, before=before)
        await copying.apply_filter_change(before, pulled)

    async def _roll_back_if_stalled(self) -> None:
        """Undo a full copy from the primary that makes no progress, because this cluster cannot serve until it ends."""
        now_s = self._runtime.monotonic()
        if self._stalled_since_s is None:
            self._stalled_since_s = now_s
        if now_s - self._stalled_since_s < ROLL_BACK_AFTER_S:
            return

        async def commit(batch: Batch) -> None:
            revision = await self._propose(batch)
            if BOOKMARK_KEY in batch.written:
                self._seen = revision

        with suppress(StateChanged):
            if await undo.roll_back(self._raft.state, self.bookmark, commit):
                _log.warning("replication_copy_rolled_back", trouble=self.progress.trouble)

    # The feed

    async def _follow(self, primary: RemotePrimary, bookmark: Bookmark, following: ReplicationState) -> None:
        """Commit the primary's stream of changes, prefetching the next part during each commit."""
        requested_s = self._runtime.monotonic()
        written_s = requested_s
        self._segment = timelines.open_id(timelines.read(self._raft.state, timelines.RECEIVED_KEY))
        peers_revision = 0
        prefetch = asyncio.ensure_future(self._pull(primary, bookmark, following, peers_revision))
        try:
            while True:
                pulled = await prefetch
                replication_state = self._state_tracker.following
                follows = (
                    replication_state is not None
                    and replication_state.primary is not None
                    and not replication_state.promoting
                )
                if self._raft.state.revision(BOOKMARK_KEY) != self._seen or not follows:
                    raise StateChanged  # a restore, another leader, or an operator who detached the primary
                now_s = self._runtime.monotonic()
                if pulled.unknown:
                    forks.check_feed(bookmark, pulled)
                    _log.warning("replication_too_far_behind", index=bookmark.index, head=pulled.head)
                    await self._require_copy(bookmark, pulled.at)
                    return
                if pulled.extent != bookmark.extent:
                    _log.info("replication_filter_changed")
                    bookmark = replace(bookmark, forked=False)
                    if pulled.filter_change is None or not bookmark.whole:
                        await self._require_copy(bookmark, pulled.at)
                    else:
                        await self._apply_filter_change(primary, bookmark, pulled)
                    return
                if pulled.peers is not None:
                    await self._store_peers(pulled.peers)
                    peers_revision = pulled.peers.revision
                progress = self.progress
                progress.state, progress.trouble, progress.heard_s = "following", "", now_s
                progress.head, progress.primary_level = pulled.head, pulled.at.feature_level
                moved = replace(
                    bookmark,
                    index=pulled.at.index,
                    digest=pulled.at.digest,
                    revision=pulled.at.revision,
                    restored_at=pulled.at.restored_at,
                    lineage=pulled.at.lineage,
                    usable=bookmark.usable or pulled.at.index >= bookmark.whole_at,
                    forked=False,
                )
                timeline = pulled.timeline if moved.whole and pulled.segment != self._segment else ()
                if moved.whole:
                    known = timeline or (pulled.segment and pulled.segment == self._segment)
                    moved = replace(moved, traced=moved.revision if known else 0)
                if moved.whole and moved.incomplete_ranges is not None:
                    moved = replace(moved, incomplete_ranges=None)
                if moved.whole and moved.requests_since_ms is None:  # earlier writes were copied without IDs
                    moved = replace(moved, requests_since_ms=self._raft.cluster_time_ms)
                has_news = moved.requests_since_ms != bookmark.requests_since_ms or bookmark.forked or bool(timeline)
                top = pulled.top if moved.whole else None
                has_news = has_news or (top is not None and top.earlier is not None)
                raised = pulled.at.feature_level > self._raft.state.feature_level
                must_commit = bool(pulled.changes) or now_s - written_s > BOOKMARK_INTERVAL_S or has_news or raised
                next_requested_s = now_s
                if pulled.leads and len(primary.nodes) > 1:
                    primary.turn()  # move the load off the primary's leader
                prefetch = asyncio.ensure_future(self._pull(primary, moved, following, peers_revision))
                if must_commit:
                    await self.commit(pulled.changes, pulled.at, moved, timeline, top)
                    written_s = now_s
                    if moved.whole and not bookmark.whole:
                        await self._delete_replaced()
                    progress.received += sum(len(c.puts) + len(c.deletes) for c in pulled.changes)
                    self._look_for_canary(pulled.changes)
                self._advanced(moved.revision)
                if pulled.total:
                    await self._check(pulled, moved)
                if pulled.at.index >= pulled.head:
                    progress.current_s = requested_s
                bookmark, requested_s = moved, next_requested_s
        finally:
            prefetch.cancel()
            await asyncio.gather(prefetch, return_exceptions=True)  # its error no longer matters

    def _look_for_canary(self, changes: Iterable[Change]) -> None:
        """If the changes contain a canary (the primary's latency probe), report it to the primary immediately."""
        canaries = [put.value for change in changes for put in change.puts if put.key == CANARY_KEY]
        if canaries:
            self.canary = msgspec.msgpack.decode(canaries[-1], type=Canary)
            self.wake()

    def _advanced(self, revision: int) -> None:
        self._reached = revision
        if not self._advance.is_set():
            self._advance.set()
            self._advance = asyncio.Event()

    async def reached(self, revision: int) -> None:
        """Wait until this node has applied the primary's writes up to a revision."""
        while self._reached < revision:
            await self._advance.wait()

    async def _pull(
        self, primary: RemotePrimary, bookmark: Bookmark, following: ReplicationState, peers_revision: int
    ) -> wire.Pulled:
        request = wire.Pull(
            secondary=following.secondary_id,
            mode=following.mode,
            epoch=bookmark.epoch,
            index=bookmark.index,
            digest=bookmark.digest,
            bytes_max=PULL_BYTES,
            wait_ms=WAIT_MS,
            extent=bookmark.extent,
            segment=self._segment,
            top_segment=top_position.stored_segment(self._raft.state),
            peers_revision=peers_revision,
        )
        return await primary.ask(wire.PULL, request, wire.Pulled, wait_s=WAIT_MS / 1000)

    async def _check(self, pulled: wire.Pulled, bookmark: Bookmark) -> None:
        """Compare the checksum of all records with the primary's, and start a copy if they differ."""
        if not bookmark.whole:
            return
        if self._total.now() == pulled.total:
            self.progress.checked_at = pulled.at.index
            return
        _log.error(
            "replication_state_differs",
            index=pulled.at.index,
            message="this cluster's records differ from its primary's: the differing ranges will be copied again",
        )
        self.progress.repaired += 1
        await self._require_copy(bookmark, pulled.at)
        raise StateChanged

    async def _require_copy(self, bookmark: Bookmark, position: wire.LogPosition) -> None:
        """Record that the feed cannot continue from `bookmark`, so that the next step is a full copy.

        The data is unchanged, so it does not take the revisions of the primary's `position`. If it did, a restore at
        the primary would look like a restore of this cluster, which leaves no consistent state to roll back to.
        """
        state = self._raft.state
        unchanged = replace(position, revision=state.last_revision, restored_at=state.restored_at)
        await self.commit((), unchanged, replace(bookmark, digest=b""))

    # Shared by the copy and the feed

    async def _store_peers(self, peers: wire.Peers | None) -> None:
        """Store the primary's other secondaries and paths filters, before the data that they came with."""
        self.progress.peers_head = 0 if peers is None else peers.head
        replication_state, part = self._state_tracker.current, self._state_tracker.following
        if peers is None or replication_state is None or part is None:
            return
        changed = replace(part, siblings=peers.siblings, invitations=peers.reserved_filters)
        # Only a report may change the top primary's epoch, because the data must be retained first.
        if part.mode is Mode.DR and peers.upstream is not None and peers.upstream.epoch.id == part.shared_epochs[-1].id:
            changed = replace(changed, upstream=peers.upstream)
        if changed != part:
            stored = Put(REPLICATION_STATE_KEY, encode(replication_state.with_following(changed)))
            await self._propose(Batch(puts=(stored,)))

    async def commit(
        self,
        changes: Iterable[Change],
        position: wire.LogPosition,
        bookmark: Bookmark,
        timeline: Timeline = (),
        top: TopPosition | None = None,
    ) -> None:
        """Commit changes from the primary together with the new position in its log (`bookmark`).

        timeline: the primary's, if it has changed.
        top: the primary's own position, if it is a performance secondary.

        Raises StateChanged and the errors of `propose`.
        """
        level = FeatureLevel(position.feature_level)
        self.progress.primary_level = level
        if level > self._raft.state.feature_level:  # before any record that needs it
            await self._propose(self._level_change(level))
            _log.info("feature_level_followed", feature_level=int(level))
        self._stalled_since_s = None
        keyring, changes = self._raft.state.get(KEYRING_KEY), tuple(changes)
        self._check_keyring(changes)
        link = b"" if keyring is None else split_link(keyring.value)[0]
        changes = tuple(_with_keyring_link(change, link) for change in changes) if link else changes
        if bookmark.usable and not bookmark.whole:  # a rollback would undo these, so retries must run again
            changes = tuple(replace(change, request=None) for change in changes)
            for puts in undo.undo_records(self._raft.state, changes):
                await self._propose(Batch(puts=tuple(puts)))
        lowers = level < self._raft.state.feature_level and self._may_lower_level(bookmark)
        own = self._level_change(level) if lowers else Batch()
        traced = (timelines.put(timelines.RECEIVED_KEY, timeline),) if timeline else ()
        self._seen = await self._propose(
            replace(
                own,
                puts=(
                    *own.puts,
                    *traced,
                    *top_position.puts(self._raft.state, top),
                    Put(BOOKMARK_KEY, encode(bookmark)),
                ),
                replicated=Replicated(changes, position.revision, position.restored_at),
            )
        )
        if timeline:
            self._segment = timelines.open_id(timeline)
        if lowers:
            _log.info("feature_level_followed", feature_level=int(level))

    def _level_change(self, level: FeatureLevel) -> Batch:
        seal = self._raft.state.get(SEAL_KEY)
        assert seal is not None, "a cluster that replicates is initialized"
        put, unchanged = Put(SEAL_KEY, with_level(seal.value, level)), Precondition(SEAL_KEY, seal.revision)
        return Batch(puts=(put,), preconditions=(unchanged,))

    def _may_lower_level(self, bookmark: Bookmark) -> bool:
        """Return whether this secondary may adopt its primary's lower feature level (stored format version).

        That is allowed only in the commit of `bookmark` with which a full copy replaces the data and can no longer be
        undone. During streaming, a lower level only means that a node of the primary is behind. The level never falls
        below the floor, because `RemotePrimary` rejects the responses of such a primary.
        """
        if bookmark.copying and not bookmark.usable:
            return True
        before, following = self.bookmark, self._state_tracker.following
        copied = before is None or following is None or not before.whole or self._must_copy(before, following)
        return copied and bookmark.whole

    def _check_keyring(self, changes: Iterable[Change]) -> None:
        """Raise PrimaryError if the changes would leave this cluster with a keyring that it cannot open."""
        incoming = [put.value for change in changes for put in change.puts if put.key == KEYRING_KEY]
        if not incoming:
            return
        stored, public_key = self._raft.state.values([KEYRING_KEY, PUBLIC_KEY])
        if stored is not None and not can_open(incoming[-1], stored=stored, own_public_key=public_key or b""):
            node = "" if self._primary is None else self._primary.node
            raise PrimaryError(node, FailedPrecondition(_KEYRING_UNREADABLE))

    async def _propose(self, batch: Batch) -> int:
        """Commit a batch and return its revision.

        Raise StateChanged if the replication state or the stored position in the primary's log changed meanwhile.
        """
        if batch.replicated is not None:
            batch = await self._retain_keyrings(batch, batch.replicated.changes)
        replication_state = self._state_tracker.following
        if replication_state is None or replication_state.primary is None or replication_state.promoting:
            raise StateChanged  # a rollback may be in progress
        seen = Precondition(REPLICATION_STATE_KEY, self._state_tracker.revision), Precondition(BOOKMARK_KEY, self._seen)
        batch = replace(batch, preconditions=(*seen, *batch.preconditions))
        outcome = await self._raft.propose(batch, timeout_s=COMMIT_S)
        if not isinstance(outcome, Applied):
            raise StateChanged
        return outcome.revision

    async def _retain_keyrings(self, batch: Batch, changes: Iterable[Change]) -> Batch:
        """Save the keyrings that a batch from the primary replaces, because local records may still need their keys.

        Return the batch with the saved keyrings as a precondition. They are committed separately because the batch may
        already be as large as allowed.
        """
        revision = 0
        for puts in retention_puts(self._raft.state, changes):
            revision = await self._propose(Batch(puts=puts))
        if not revision:
            return batch
        retained = Precondition(MARKER.key, revision)
        return replace(batch, puts=(*batch.puts, MARKER), preconditions=(*batch.preconditions, retained))

    async def _delete_replaced(self) -> None:
        """Delete the records that were saved to undo a full copy from the primary, now that the copy is complete."""
        while names := undo.names(self._raft.state):
            await self._propose(Batch(deletes=tuple(names)))


def _with_keyring_link(change: Change, link: bytes) -> Change:
    """Return the change with this cluster's link prepended to the primary's keyring record.

    The link holds the key that unwraps the shared keyring, encrypted under this cluster's own root key.
    """
    if all(put.key != KEYRING_KEY for put in change.puts):
        return change
    puts = tuple(Put(put.key, link + put.value) if put.key == KEYRING_KEY else put for put in change.puts)
    return replace(change, puts=puts)
