"""Assembles a node's replication components, and reacts to changes of the replication state."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from itertools import compress

import structlog

from holdfast.cluster.changes import Changes, IdlePause
from holdfast.cluster.drill import in_drill
from holdfast.cluster.leader_loop import LeaderLoop
from holdfast.cluster.peer.remote import OtherClusters
from holdfast.cluster.peer.tls import fingerprints
from holdfast.cluster.raft.admission import check_ranges
from holdfast.cluster.raft.consensus import Applied, Conflicted, Outcome
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import reapply, timelines, wire
from holdfast.cluster.replication.backlog import FIRST_KEY
from holdfast.cluster.replication.canary import Canaries
from holdfast.cluster.replication.checksum import ReplicatedTotal
from holdfast.cluster.replication.deletions import DeletionJournal
from holdfast.cluster.replication.drills import IsolatedNetwork
from holdfast.cluster.replication.extent import FIRST_KEYS, Extent, extent_of
from holdfast.cluster.replication.fencing import Fence
from holdfast.cluster.replication.reachability import Reachability
from holdfast.cluster.replication.receiver import Receiver
from holdfast.cluster.replication.records import (
    REPLICATION_STATE_KEY,
    Filter,
    Mode,
    ReplicationState,
    Role,
    Secondary,
    Site,
)
from holdfast.cluster.replication.remote_primary import PrimaryError, RemotePrimary
from holdfast.cluster.replication.reporter import Reporter
from holdfast.cluster.replication.revocation_notice import RevocationNotices
from holdfast.cluster.replication.shared_writes import FolderQueues, SharedWrites, split
from holdfast.cluster.replication.source import Source
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.replication.timeline_writer import TimelineWriter
from holdfast.cluster.replication.transitions import Transitions
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.records import KEYRING_KEY, PUBLIC_KEY, SEAL_KEY, decode_config
from holdfast.proto.errors import FailedPrecondition, NotLeader, Sealed, Unavailable, Uninitialized
from holdfast.storage.batch import Batch, Precondition, TokenRevocation

ANNOUNCED_EVERY_S = 2.0
"""How often a promoted cluster tries to contact its old primary."""

REMINDED_EVERY_S = 5.0
"""How often a primary repeats its announcement to a former primary that has not reported for as long."""

RESPONSE_TIMEOUT_S = 10.0

_log = structlog.stdlib.get_logger(__name__)


class Replication:
    """The replication components of one node.

    authority: the PEM CA certificate of this cluster's nodes.
    on_change: called after each change of the replication state.
    on_failure, changes: passed to LeaderLoop.
    region: reported to the other clusters.
    """

    def __init__(
        self,
        raft: RaftNode,
        network: OtherClusters,
        *,
        authority: str,
        on_change: Callable[[], None],
        on_failure: Callable[[str], None],
        runtime: Runtime,
        folder_queues: FolderQueues | None = None,
        region: str = "",
        changes: Changes | None = None,
    ) -> None:
        self._raft = raft
        self._region = region
        self._network = network = IsolatedNetwork(network, self.in_drill)
        self._authority = authority
        self._on_change = on_change
        self._runtime = runtime
        self._apart: dict[str, str] = {}  # the last error from each independently promoted cluster
        self.state_tracker = ReplicationStateTracker(raft, self._changed)
        self.total = ReplicatedTotal(raft)
        self.canaries = Canaries(raft, self.state_tracker, runtime)
        self._timeline = TimelineWriter(raft, self.state_tracker, runtime)
        self.source = Source(raft, self.state_tracker, self.canaries, self.total, self._timeline, self.site, runtime)
        self.fence = Fence(self.state_tracker, self.source, runtime, self.in_drill)
        self.source.is_fenced = self.fence.rejects_writes
        self.receiver = Receiver(raft, network, self.state_tracker, self.total, runtime)
        self.reporter = Reporter(
            raft, self.receiver, self.source, self.state_tracker, self.site, self._reported, runtime
        )
        self.transitions = Transitions(raft, self.state_tracker, self.receiver, self.reporter, runtime)
        self.revocations = RevocationNotices(raft, network, self.state_tracker, self.receiver, self.site, runtime)
        self.reachability = Reachability(
            raft, network, self.state_tracker, self.source, self.receiver, self.site, runtime
        )
        self.reporter.list_unreachable = lambda: self.reachability.unreachable
        loops = {
            "replication": self.receiver.step,
            "replication reports": self.reporter.step,
            "replication canaries": self.canaries.step,
            "replication timeline": self._timeline.step,
        }
        loop = partial(LeaderLoop, runtime=runtime, on_failure=on_failure, changes=changes)
        self._loops = [
            loop(name, self.idle_unless_replicating(step), rest=self.receiver.rest()) for name, step in loops.items()
        ]
        self._loops.append(loop("replication epochs", self.idle_unless_replicating(self._record_progress)))
        self._loops.append(loop("former primaries", self.idle_unless_replicating(self._remind)))
        self._loops.append(loop("replication addresses", self.idle_unless_replicating(self.reachability.step)))
        self._deletions = DeletionJournal(raft, self.state_tracker)
        self._siblings_reached = 0
        self._loops.append(loop("deletion journal", self._maintain_journal))
        self.reapplier = reapply.Reapplier(raft, self.state_tracker, self.receiver, self.source, self.commit_write)
        network.serve_remote(reapply.CALL, self.reapplier.serve)
        for name, handler in self.source.calls.items():
            network.serve_remote(name, handler)
        network.serve_remote(wire.SUPERSEDE, self._superseded)
        network.serve_remote(wire.STEP_DOWN, self._step_down)
        network.serve_remote(wire.PROPOSE, self._propose)
        self.folder_queues = folder_queues
        self.amend_filters: Callable[[Batch, str], Awaitable[tuple[Batch, Mapping[str, Filter]]]] | None = None
        """A callback that updates the paths filters for a batch, such as one that creates a namespace.

        It takes the batch and the id of the secondary that sent it (empty for this cluster's own batch), and returns
        the amended batch and the updated filters by secondary id. It raises Sealed on a sealed node.
        """
        self.shared_writes = SharedWrites(raft, self.receiver, self.state_tracker)
        """Proposes the writes of a performance secondary."""

    def start(self) -> None:
        """Start replication, after consensus has started. Raises Corruption."""
        self._raft.on_replaced(lambda _keys: self._replaced())
        self._raft.on_role_change(lambda _status: self._timeline.note_start())
        self._raft.on_role_change(lambda _status: self.receiver.wake())
        self.total.start()
        self.state_tracker.start()
        for loop in self._loops:
            loop.start()

    async def stop(self) -> None:
        """Stop replication. May be called without `start`."""
        for loop in self._loops:
            await loop.stop()
        await self.revocations.stop()
        await self.reporter.stop()
        await self.receiver.stop()

    # Interface to the rest of the node

    def idle_unless_replicating(self, step: Callable[[], Awaitable[float]]) -> Callable[[], Awaitable[float]]:
        """Wrap a job that has work only while this cluster replicates. It then polls, because other clusters' calls
        change no local record.
        """

        async def run() -> float:
            pause_s = await step()
            return IdlePause(pause_s) if self.state_tracker.current is None else pause_s

        return run

    def in_drill(self) -> bool:
        """Return whether this cluster is in a drill, and so cut off from all others."""
        return in_drill(self._raft.state)

    def site(self) -> Site:
        """Return this cluster's description for other clusters. Raises Uninitialized."""
        seal = self._raft.state.get(SEAL_KEY)
        if seal is None:
            raise Uninitialized("the cluster is not initialized: run `holdfast operator init`")
        config = decode_config(seal.value)
        members = [peer.member for peer in self._raft.status().peers]
        public_key = self._raft.state.get(PUBLIC_KEY)
        return Site(
            cluster_id=config.cluster_id,
            name=config.cluster_name,
            authority=self._authority,
            nodes={member.node_id: member.cluster_address for member in members},
            public_key=b"" if public_key is None else public_key.value,
            region=self._region,
        )

    def set_authority(self, authority: str) -> None:
        """Replace this cluster's CA certificates (PEM). Status reports carry them to the other clusters."""
        self._authority = authority
        self._trust(self.state_tracker.current)  # it may have failed while the node's files were being replaced

    @property
    def has_primary_data(self) -> bool:
        """False on a secondary that has not yet copied its primary's data since the latest promotion or change of
        primary.
        """
        following, bookmark = self.state_tracker.following, self.receiver.bookmark
        if following is None:
            return True
        return following.superseded is None and bookmark is not None and bookmark.epoch == following.epoch.id

    async def commit_write(
        self, batch: Batch, *, timeout_s: float, stable_at: int | None = None, may_wait: bool = False
    ) -> Outcome:
        """Commit a batch that this cluster evaluated, together with the paths filter updates that it requires.

        Raise Unavailable if this cluster may not write (see `check`).
        """
        self.check(batch)
        if (
            self.amend_filters is not None
            and self.state_tracker.filters
            and max(batch.written, default=b"") >= FIRST_KEY
        ):
            batch, _ = await self.amend_filters(batch, "")
        proposer = self.shared_writes if self.state_tracker.secondary else self._raft
        return await proposer.propose(batch, timeout_s=timeout_s, stable_at=stable_at, may_wait=may_wait)

    def reject(self) -> None:
        """Raise the error with which a DR secondary rejects requests."""
        raise Unavailable(
            "this cluster is a DR secondary and serves nothing until it is promoted: send the request to the primary"
        )

    def check_whole(self) -> None:
        """Raise Unavailable on a secondary during a full copy from its primary, when its data may be inconsistent."""
        if not self.state_tracker.whole:
            self.transitions.check_whole()

    def check_serving(self) -> None:
        """Raise Unavailable on a performance secondary while a full copy from its primary may affect any record."""
        if self.state_tracker.incomplete_ranges is None:
            self.transitions.check_whole()

    def check_read(self, key: bytes) -> None:
        """Raise Unavailable for a record that a full copy or a change of the paths filter may be adding or removing.

        This also stops the requests and jobs that began before the copy. They would take a table that has not arrived
        yet for corruption. Local records stay readable, because the operations that end a copy are audited.
        """
        if (incomplete_ranges := self.state_tracker.incomplete_ranges) is None:
            if key >= FIRST_KEYS[Mode.PERFORMANCE]:
                self.check_whole()
        elif any(start <= key < end for start, end in incomplete_ranges):
            raise Unavailable("a change of the paths filter is being applied to this mount or namespace: retry shortly")

    def check(self, batch: Batch) -> None:
        """Raise Unavailable if this cluster may not write: it is a secondary, or a primary halted by
        `stop-writes-after`.

        Writes of unreplicated per-cluster records, such as the seal configuration, are always allowed.
        """
        replication_state = self.state_tracker.current
        if replication_state is None or all(key < FIRST_KEY and key != KEYRING_KEY for key in batch.written):
            return
        if self.state_tracker.closed:
            self.reject()
        if not self.state_tracker.whole and max(batch.written) >= FIRST_KEYS[Mode.PERFORMANCE]:
            self.check_whole()  # a rollback of the copy would undo the write here
        if self.state_tracker.secondary and KEYRING_KEY in batch.written:
            raise Unavailable("a secondary cannot rotate the data key: rotate it at the primary")
        if not isinstance(batch, TokenRevocation):
            self.fence.check_writes()

    def check_retry(self, age_ms: int) -> None:
        """On the leader, raise FailedPrecondition for a retried request whose outcome is unknown after a failover.

        That is a request whose first attempt is older than the request ids that this cluster stores for deduplication.

        Request IDs are replicated by the feed but not by a copy, and an old primary still has the IDs of its unsent
        writes. A secondary therefore stores the cluster time since which its request records are exact: the end of the
        last copy. After a promotion, its leader rejects a retry whose first attempt was earlier; clients send the age
        of each retry. Rejected alternative: copying the IDs. They would have to come from a single log position, and
        take effect atomically with it.
        """
        replication_state, now_ms = self.state_tracker.current, self._raft.cluster_time_ms
        parts = () if replication_state is None else (replication_state, replication_state.upstream)
        since_ms = max((part.requests_since_ms for part in parts if part is not None), default=0)
        if now_ms and now_ms - age_ms < since_ms:
            raise FailedPrecondition(
                "the first attempt predates this cluster's copy of the data, so its outcome is unknown here:"
                " check whether it took effect, then send it with a new request ID"
            )

    # State changes

    def _changed(self, before: ReplicationState | None, after: ReplicationState | None) -> None:
        feeds = after is not None and after.feeds
        if feeds != (before is not None and before.feeds):
            if feeds:
                self.source.begin()
            else:
                self.source.end()
        self._raft.amend = None if after is None else self._deletions.add_to
        self._trust(after)
        self._timeline.note_start()
        self.receiver.wake()
        self._on_change()

    def _trust(self, replication_state: ReplicationState | None) -> None:
        """Trust the CAs of all known clusters."""
        sites = [] if replication_state is None else replication_state.known_sites()
        try:
            self._network.trust("\n".join(dict.fromkeys(site.authority for site in sites)))
        except (FailedPrecondition, ssl.SSLError) as error:
            _log.error("replication_authority_unusable", message=str(error))

    def _replaced(self) -> None:
        """Reset after a restore or a Raft snapshot has replaced the state."""
        self.total.begin()
        self.state_tracker.refresh()
        if self.state_tracker.current is not None and self.state_tracker.current.feeds:
            self.source.begin()
        self.receiver.wake()

    async def _reported(self, reported: wire.Reported) -> None:
        """Handle the primary's response to this secondary's status report."""
        if self.receiver.forked:
            return  # the primary's settings and its list of secondaries may be as old as its data
        await self.transitions.apply_primary_report(reported)
        self._siblings_reached = (
            reported.replicated
        )  # only now, because `apply_primary_report` may retain journaled deletions

    async def _maintain_journal(self) -> float:
        following = self.state_tracker.following
        if following is not None and following.primary is None:
            own = received = 0  # superseded, or waiting for a primary: the journal has yet to be retained
        else:
            own = self.source.replicated_revision()
            received = own if following is None else self._siblings_reached
        return await self._deletions.step(own_replicated=own, received_replicated=received)

    # Epochs

    async def _record_progress(self) -> float:
        """On the leader: finish and announce promotions, and store what secondaries have reported."""
        replication_state = self.state_tracker.current
        if replication_state is None or not self._raft.leader_term():
            return ANNOUNCED_EVERY_S
        part = replication_state.following
        if part is not None and part.superseded is not None:
            await self.transitions.retain_unsent()
        elif part is not None and part.promoting:
            await self.transitions.resume_promotion()
        elif replication_state.role is Role.PRIMARY:
            know = await asyncio.gather(
                *(self._announce(replication_state, name) for name in replication_state.announce_to)
            )
            current = self.state_tracker.current
            if current is None or current.role is not Role.PRIMARY or current.epoch != replication_state.epoch:
                return ANNOUNCED_EVERY_S  # demoted or superseded during the announcements
            if any(know):
                await self.transitions.announced(list(compress(replication_state.announce_to, know)))
            for secondary in replication_state.secondaries:
                heard = self.source.heard.get(secondary.id)
                if heard is not None:
                    await self.transitions.apply_secondary_report(
                        secondary.id, heard.report.site, heard.report.downstream
                    )
                    knows_epoch = any(entry.id == replication_state.epoch.id for entry in heard.report.epochs)
                    is_recent = self._runtime.monotonic() - heard.at_s < REMINDED_EVERY_S
                    if knows_epoch and is_recent:
                        await self.transitions.drop_duplicates(secondary.id, self.source.heard.keys())
            if (
                replication_state.awaiting_secondary
                and self.fence.alone_s() < replication_state.stop_writes_after_s / 2
            ):
                await self.transitions.secondary_caught_up()
        return ANNOUNCED_EVERY_S

    async def _announce(self, replication_state: ReplicationState, name: str) -> bool:
        """Announce the promotion to the old primary or one of its secondaries. Return whether it was received."""
        target = next((entry for entry in replication_state.secondaries if entry.id == name), None)
        if target is None:
            return True  # it has rejoined with a new token
        heard = self.source.heard.get(name)
        if heard is not None and any(entry.id == replication_state.epoch.id for entry in heard.report.epochs):
            return True
        if target.demote_only and self._follows_secondary(target.site):
            return True  # it no longer accepts calls from this cluster
        return await self._send_announcement(replication_state, target)

    def _follows_secondary(self, site: Site) -> bool:
        """Return whether a secondary reports that `site` replicates from it."""
        reports = (heard.report for heard in self.source.heard.values() if heard.report.downstream_revision)
        return any(child.cluster_id == site.cluster_id for report in reports for child in report.downstream)

    async def _remind(self) -> float:
        """Announce the promotion to each former primary that does not report, even if it has acknowledged it before.

        It may have been restored from a snapshot or from disks on which it is still the primary.
        """
        replication_state, now_s = self.state_tracker.current, self._runtime.monotonic()
        if replication_state is not None and replication_state.role is Role.PRIMARY and self._raft.leader_term():
            reporting = {name for name, heard in self.source.heard.items() if now_s - heard.at_s < REMINDED_EVERY_S}
            silent = (
                entry
                for entry in replication_state.secondaries
                if entry.is_former_primary and entry.id not in (*reporting, *replication_state.announce_to)
            )
            await asyncio.gather(*(self._send_announcement(replication_state, entry) for entry in silent))
            await self.reachability.send_addresses(replication_state)
        return REMINDED_EVERY_S

    async def _send_announcement(self, replication_state: ReplicationState, target: Secondary) -> bool:
        name, pending = target.id, target.id in replication_state.announce_to
        history = replication_state.epochs
        timeline, siblings = timelines.own(self._raft.state), replication_state.siblings_of(name)
        message: wire.Supersede | wire.StepDown
        if target.demote_only:
            call, message = wire.STEP_DOWN, wire.StepDown(history, self.site())
        else:
            call, message = wire.SUPERSEDE, wire.Supersede(history, self.site(), name, target.mode, timeline, siblings)
        remote = RemotePrimary(self._network, target.site, self._runtime.rng)
        try:
            for node in remote.nodes:
                try:
                    await remote.send_to_node(node, call, message, wire.Accepted, timeout_s=RESPONSE_TIMEOUT_S)
                except PrimaryError as trouble:
                    if pending and trouble.rejected and self._apart.get(name) != str(trouble.error):
                        self._apart[name] = str(trouble.error)
                        _log.error("replication_promoted_apart", cluster=target.site.name, message=str(trouble))
                else:
                    return True
        finally:
            await remote.close()
        return False

    async def _propose(self, caller: str, payload: bytes) -> bytes:
        """Commit a write that a performance secondary has evaluated."""
        request = wire.decode(payload, wire.Propose)
        extent = self.source.check(request, caller)
        batch, own = split(request.batch)
        if extent.first != FIRST_KEYS[Mode.PERFORMANCE] or own.puts or own.deletes or batch.replicated:
            raise FailedPrecondition("this secondary may not write these records: send the request to the primary")
        queues, timeout_s = self.folder_queues, request.timeout_ms / 1000
        if queues is not None:
            await queues.wait_for_folders(request.secondary, batch, timeout_s)
            extent = self.source.check(request, caller)  # it may have been revoked during the wait
        batch = await self._enforce_filter(request, batch, extent)
        self.check(batch)
        outcome = await self._raft.propose(batch, timeout_s=timeout_s)
        if queues is not None:
            queues.note_outcome(request.secondary, batch, outcome)
        revision = self._raft.state.last_revision
        if isinstance(outcome, Applied):
            return wire.encode(wire.Proposed(outcome.revision, applied=outcome.revision))
        if isinstance(outcome, Conflicted):
            return wire.encode(wire.Proposed(revision, conflict=outcome.key))
        return wire.encode(wire.Proposed(revision, duplicate=outcome.response))

    async def _enforce_filter(self, request: wire.Propose, batch: Batch, extent: Extent) -> Batch:
        """Return a secondary's batch with the paths filter updates that it requires.

        Raise FailedPrecondition if the batch changes or lists data that the secondary's filter excludes, unless the
        batch is outdated.
        """
        # A write that found nothing to change names its mount in a precondition.
        written = tuple(batch.written) or tuple(precondition.key for precondition in request.batch.preconditions)
        secondary = request.secondary
        if self.amend_filters is not None and self.state_tracker.filters:
            try:
                batch, filters = await self.amend_filters(batch, secondary)
            except Sealed:
                raise Unavailable("the primary is sealed, so it cannot check its paths filters: unseal it") from None
            if secondary in filters:  # a namespace that the batch creates is only in the adapted filter
                extent = extent_of(Mode.PERFORMANCE, filters[secondary])
        visible = [listed for listed in batch.ranges if extent.has_all_below(listed.prefix)]
        if all(map(extent.has, written)) and len(visible) == len(batch.ranges):
            return batch
        check_ranges(visible)
        state = self._raft.state
        if not all(map(state.holds, visible)) or any(
            extent.has(read.key) and state.revision(read.key) != read.revision for read in request.batch.preconditions
        ):
            # It was evaluated on outdated data, so the filter says nothing about what it will write. This batch
            # always conflicts, unless it is a retry and gets its recorded response.
            return Batch(preconditions=(Precondition(REPLICATION_STATE_KEY, 0),), request=batch.request)
        raise FailedPrecondition(
            "this secondary may not write the data, because its paths filter excludes the mount or"
            " namespace: send the request to the primary"
        )

    async def _superseded(self, caller: str, payload: bytes) -> bytes:
        message = wire.decode(payload, wire.Supersede)
        self._check_announcement(caller, message.site)
        await self.transitions.superseded(
            message.site, message.epochs, message.secondary, message.mode, message.timeline, message.siblings
        )
        return wire.encode(wire.Accepted())

    async def _step_down(self, caller: str, payload: bytes) -> bytes:
        message = wire.decode(payload, wire.StepDown)
        self._check_announcement(caller, message.site)
        await self.transitions.step_down(message.site, message.epochs)
        return wire.encode(wire.Accepted())

    def _check_announcement(self, caller: str, site: Site) -> None:
        status = self._raft.status()
        if status.leader_id != status.node_id or not status.ready:
            raise NotLeader("this node is not the leader", details={"leader_id": status.leader_id})
        self._check_known(caller, site)

    def _check_known(self, caller: str, site: Site) -> None:
        """Reject a promoted cluster that this one does not replicate with. TLS alone accepts a revoked secondary
        whose CA is also another secondary's."""
        replication_state = self.state_tracker.current
        if replication_state is None:
            return  # nothing to supersede
        _, proven, authority = caller.rpartition("@")
        known = (
            known_site for known_site in replication_state.known_sites() if known_site.cluster_id == site.cluster_id
        )
        if not any(not proven or authority in fingerprints(known_site.authority) for known_site in known):
            raise FailedPrecondition(
                "the promoted cluster was revoked here, or never replicated with this cluster, so this"
                " cluster will not become its secondary: run `revoke-secondary` at the promoted cluster to"
                " stop the announcement"
            )
