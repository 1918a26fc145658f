"""The primary's side of replication: handles requests from secondaries. It needs no key and works while sealed."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

import structlog
from msgspec.structs import replace

from holdfast.cluster.peer.tls import fingerprints
from holdfast.cluster.raft.consensus import Outcome
from holdfast.cluster.raft.entries import Entry
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import timelines, top_position, wire
from holdfast.cluster.replication.backlog import Backlog, BacklogPart, InconsistentState
from holdfast.cluster.replication.canary import Canaries
from holdfast.cluster.replication.checksum import ReplicatedTotal
from holdfast.cluster.replication.extent import Extent, extent_of
from holdfast.cluster.replication.lease_queries import LeaseQueries
from holdfast.cluster.replication.ranges import Range, Stored, ranges
from holdfast.cluster.replication.records import Mode, ReplicationState, Role, Secondary, Site, reserve_filters
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.replication.timeline_writer import TimelineWriter
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import retained_keyrings
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.proto.errors import FailedPrecondition, Unavailable
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.keyring import split_link

PAGE_BYTES = 1024 * 1024
"""The approximate size limit of the records in one response."""

PACE_S = 0.01
"""The minimum interval between small responses to a secondary, in seconds.

Each response has a fixed cost, so frequent writes are collected into fewer responses. A write after an idle period is
sent immediately.
"""

PACED_ENTRIES = 64
"""Responses to a secondary that lags by more log entries than this are sent without delay."""

TOTALS_EVERY_S = 5.0
"""How often a response includes the checksum of all replicated records."""

_log = structlog.stdlib.get_logger(__name__)


@dataclass(frozen=True)
class SecondaryReport:
    """The latest report of a secondary.

    at_s: when the report arrived.
    safe_s: the secondary has all writes before this time, and would keep them in a promotion.
    contact_s: the time of the latest response that the secondary has confirmed.
    """

    report: wire.Report
    at_s: float
    safe_s: float
    contact_s: float


class Source:
    """Serves secondaries' requests for changes and full copies, and their reports. site: describes this cluster."""

    def __init__(
        self,
        raft: RaftNode,
        state_tracker: ReplicationStateTracker,
        canaries: Canaries,
        total: ReplicatedTotal,
        timeline_writer: TimelineWriter,
        site: Callable[[], Site],
        runtime: Runtime,
    ) -> None:
        self._raft = raft
        self._state_tracker = state_tracker
        self._canaries = canaries
        self._all = total
        self._timeline_writer = timeline_writer
        self._site = site
        self._runtime = runtime
        self._backlog: Backlog | None = None
        self._news = asyncio.Event()
        self._totalled_s = float("-inf")
        self._answered_s: dict[str, float] = {}
        self.heard: dict[str, SecondaryReport] = {}
        """The latest report of each secondary."""
        self.listening_since_s = runtime.monotonic()
        """When this node began to collect `heard`."""
        self.lease_queries = LeaseQueries(state_tracker, site, runtime)
        self.sent_bytes = 0
        self.audited: bool | None = None
        """Whether this node has an audit device, for the reports in both directions; None if that is unknown."""
        self.is_fenced: Callable[[], bool] = lambda: False
        """Set once the fence exists, which itself reads `heard`."""

    @property
    def calls(self) -> dict[str, Callable[[str, bytes], Awaitable[bytes]]]:
        """The RPC handlers by name."""
        return {wire.PULL: self._pull, wire.COMPARE: self._compare, wire.READ: self._read, wire.REPORT: self._report}

    def begin(self) -> None:
        """Reset the buffer of recent log entries that secondaries pull from. Also called when the state is replaced."""
        if self._backlog is None:
            self.listening_since_s = self._runtime.monotonic()
        self._backlog = Backlog(self._raft.state.applied, ahead=self._raft.state.ahead)
        self._raft.on_entries(self._applied)
        self._wake()

    def end(self) -> None:
        """Discard the recent log entries that were buffered for secondaries, and their status reports."""
        self._raft.on_entries(None)
        self._backlog = None
        self.heard.clear()
        self._wake()

    def _applied(self, entries: Sequence[Entry], outcomes: Sequence[Sequence[Outcome]]) -> None:
        assert self._backlog is not None
        self._backlog.add(entries, outcomes)
        self._wake()

    def _wake(self) -> None:
        self._news.set()
        self._news = asyncio.Event()

    async def _pull(self, caller: str, payload: bytes) -> bytes:
        request = wire.decode(payload, wire.Pull)
        self.check(request, caller)
        await self._pace(request)
        extent, news = self.check(request, caller), self._news
        part = self._after(request, extent)
        if part is None and request.wait_ms:
            try:
                async with asyncio.timeout(request.wait_ms / 1000):
                    await news.wait()
            except TimeoutError:
                pass
            extent = self.check(request, caller)
            part = self._after(request, extent)
        if isinstance(part, bool):
            return self._sent(wire.Pulled(at=self._place(request.index, request.digest), head=self._head, unknown=True))
        at = self._place(request.index, request.digest)
        if part is not None:
            self._answered_s[request.secondary] = self._runtime.monotonic()
            at = replace(at, index=part.at.index, digest=part.at.digest, revision=part.at.index + part.ahead)
        segment = self._timeline_writer.current_id
        top = top_position.current(self._raft.state, self._state_tracker.current)
        if top is not None and request.top_segment in (None, top.segment.id):
            top = replace(top, earlier=None)
        lacks_peers = request.peers_revision not in (None, self._state_tracker.revision)
        return self._sent(
            wire.Pulled(
                changes=() if part is None else part.changes,
                at=at,
                head=self._head,
                leads=self._leads,
                total=self._total(at.index) if extent.whole else b"",
                extent=extent.name,
                sent_ms=self._runtime.now_ms(),
                filter_change=self._filter_change(request, caller, extent),
                segment=segment,
                timeline=self._timeline_writer.timeline if segment and request.segment not in (None, segment) else (),
                top=top,
                peers=self._peers(request.secondary, caller) if lacks_peers else None,
            )
        )

    def _peers(self, name: str, caller: str) -> wire.Peers:
        replication_state, _ = self.require_secondary(name, caller)
        return wire.Peers(
            revision=self._state_tracker.revision,
            head=self._head,
            siblings=replication_state.siblings_of(name),
            reserved_filters=reserve_filters(replication_state.invitations),
            upstream=replication_state.upstream,
        )

    def _filter_change(self, request: wire.Pull, caller: str, extent: Extent) -> wire.FilterChange | None:
        if request.extent in (None, extent.name):
            return None
        chosen = self.require_secondary(request.secondary, caller)[1].filter
        # The added records may need retained keyrings, which only a full copy brings.
        if request.extent != chosen.base or self._raft.state.revision(retained_keyrings.MARKER_KEY):
            return None
        return wire.FilterChange(chosen.added, extent.excluded_ranges())

    async def _pace(self, request: wire.Pull) -> None:
        """Delay the response to a pull if the previous response was just sent and the secondary is keeping up."""
        early_s = self._answered_s.get(request.secondary, float("-inf")) + PACE_S - self._runtime.monotonic()
        if early_s > 0 and request.wait_ms and self._head - request.index < PACED_ENTRIES:
            await asyncio.sleep(early_s)

    def _after(self, request: wire.Pull, extent: Extent) -> BacklogPart | bool | None:
        """Return the changes after the requested position; None if there are none yet, False if the position is
        unknown.
        """
        backlog = self._backlog
        if backlog is None:
            raise _no_primary()
        if backlog.knows(request.index, request.digest):
            try:
                return backlog.after(request.index, extent, bytes_max=min(request.bytes_max, PAGE_BYTES))
            except InconsistentState:
                return False
        if request.index > backlog.last and not self._leads:
            raise Unavailable("this node has not applied the requested log index yet: retry on another node")
        return False

    def _total(self, index: int) -> bytes:
        now_s = self._runtime.monotonic()
        if index != self._raft.state.applied.index or now_s - self._totalled_s < TOTALS_EVERY_S:
            return b""
        self._totalled_s = now_s
        return self._all.now()

    async def _compare(self, caller: str, payload: bytes) -> bytes:
        request = wire.decode(payload, wire.Compare)
        extent = self.check(request, caller, request.index)
        page: list[Range] = []
        size, end = 0, True
        for key_range, length in ranges(extent.records(self._raft.state, request.after)):
            page.append(key_range)
            size += length
            if size >= PAGE_BYTES:
                end = False
                break
        keyring = self._raft.state.get(KEYRING_KEY)
        if keyring is None:
            raise FailedPrecondition("this cluster is not initialized")
        cursor = request.retained_after
        retained, cursor = ((), None) if cursor is None else retained_keyrings.read_page(self._raft.state, cursor)
        return self._sent(
            wire.Compared(
                at=self._here,
                ranges=tuple(page),
                end=end,
                keyring=(keyring.revision, split_link(keyring.value)[1]),
                retained=retained,
                retained_next=cursor,
                leads=self._leads,
                extent=extent.name,
                segment=self._timeline_writer.current_id,
                timeline=self._timeline_writer.timeline,
                top=top_position.current(self._raft.state, self._state_tracker.current),
                peers=None if request.index else self._peers(request.secondary, caller),
            )
        )

    async def _read(self, caller: str, payload: bytes) -> bytes:
        request = wire.decode(payload, wire.Read)
        extent = self.check(request, caller, request.index)
        page: list[Stored] = []
        size, complete = 0, True
        for key, stored in extent.records(self._raft.state, request.after, request.until or None):
            if page and size + len(key) + len(stored) > PAGE_BYTES:
                complete = False
                break
            page.append((key, stored))
            size += len(key) + len(stored)
        return self._sent(wire.Records(at=self._here, records=tuple(page), complete=complete))

    async def _report(self, caller: str, payload: bytes) -> bytes:
        report = wire.decode(payload, wire.Report)
        replication_state, secondary = self.require_secondary(report.secondary, caller)
        now_s = self._runtime.monotonic()
        before = self.heard.get(report.secondary)
        safe_s = float("-inf") if before is None else before.safe_s
        if report.index and report.lag_ms >= 0:
            safe_s = max(safe_s, min(report.echo, now_s) - report.lag_ms / 1000)
        self._canaries.reported(report.secondary, report.canary)
        contact_s = float("-inf") if before is None else before.contact_s
        if report.echo:
            contact_s = max(contact_s, min(report.echo, now_s))
        self.heard[report.secondary] = SecondaryReport(report, now_s, safe_s, contact_s)
        relays_queries = self._leads and secondary.mode is Mode.PERFORMANCE
        if relays_queries:
            self.lease_queries.merge(report.lease_queries)
        return wire.encode(
            wire.Reported(
                stamp=now_s,
                audited=self.audited,
                epochs=replication_state.epochs,
                site=self._site(),
                head=self._head,
                stop_writes_after_s=replication_state.stop_writes_after_s,
                upstream=replication_state.upstream,
                replicated=self.replicated_revision(),
                reserved_filters=reserve_filters(replication_state.invitations),
                siblings=replication_state.siblings_of(report.secondary),
                fenced=self._leads and self.is_fenced(),
                lease_queries=self.lease_queries.outgoing() if relays_queries else (),
            )
        )

    def replicated_revision(self) -> int:
        """The revision that all secondaries, and their own DR secondaries, are known to have reached."""
        replication_state = self._state_tracker.current
        reports = [
            self.heard.get(secondary.id)
            for secondary in (() if replication_state is None else replication_state.secondaries)
        ]
        revisions = (0 if heard is None else _reached_revision(heard.report) for heard in reports)
        return min(revisions, default=self._raft.state.last_revision)

    def require_secondary(self, name: str, caller: str) -> tuple[ReplicationState, Secondary]:
        """Return the state and the calling secondary. Raises FailedPrecondition unless it is the one with this ID."""
        replication_state = self._state_tracker.current
        if replication_state is None or not replication_state.feeds:
            raise _no_primary()
        secondary = next((known for known in replication_state.secondaries if known.id == name), None)
        if secondary is None:
            raise FailedPrecondition(
                "the primary does not know this secondary, which may have been revoked: see the primary's"
                " replication status"
            )
        _, proven, authority = caller.rpartition("@")
        sites = (secondary.site, *secondary.downstream)
        if proven and not any(authority in fingerprints(site.authority) for site in sites):
            raise FailedPrecondition(
                "the secondary registered under this ID is another cluster, with a different CA: see the"
                " primary's replication status"
            )
        return replication_state, secondary

    def check(
        self, request: wire.Pull | wire.Compare | wire.Read | wire.Propose, caller: str, index: int = 0
    ) -> Extent:
        """Authorize a secondary's request, and return the set of keys that it may receive.

        caller: the authenticated node.

        Raises FailedPrecondition or Unavailable.
        """
        replication_state, secondary = self.require_secondary(request.secondary, caller)
        check_secondary_level(request.supported_level, self._raft.state.feature_level)
        if request.mode is not None and request.mode is not secondary.mode:
            # A DR secondary would delete its tokens and leases, and a performance secondary would receive this one's.
            raise FailedPrecondition(
                f"the primary lists this {request.mode.value} secondary as a {secondary.mode.value} secondary: run"
                " `revoke-secondary` and `secondary-token` at the primary, and `update-primary` at the secondary"
            )
        if replication_state.epoch.id != request.epoch:
            raise FailedPrecondition(
                "this secondary belongs to a different epoch, because a cluster has been promoted since it last"
                " replicated"
            )
        if isinstance(request, wire.Compare | wire.Read) and request.shared_epoch not in (
            "",
            replication_state.shared_epochs[-1].id,
        ):
            # The secondary learns of the promotion with its next report, and retains its data before it copies.
            raise Unavailable(
                "this cluster now follows a promoted cluster: the full copy starts after the secondary's next"
                " status report"
            )
        fences = replication_state.stop_writes_after_s and replication_state.role is Role.PRIMARY
        if fences and secondary.id in replication_state.announce_to:
            # With this epoch's data it could be promoted, and the fence does not count it yet.
            raise Unavailable("the primary has not yet recorded that this secondary follows it: wait a few seconds")
        if self._raft.state.applied.index < index:
            raise Unavailable("this node has not applied the requested log index yet: retry on another node")
        if not self._state_tracker.whole:
            raise Unavailable("this cluster is receiving a copy from its own primary: retry when the copy has finished")
        return extent_of(secondary.mode, secondary.filter)

    @property
    def _head(self) -> int:
        return self._raft.state.applied.index

    @property
    def _here(self) -> wire.LogPosition:
        at = self._raft.state.applied
        return self._place(at.index, at.digest)

    def _place(self, index: int, digest: bytes) -> wire.LogPosition:
        state = self._raft.state
        lineage = self._raft.lineage + timelines.last_rebuild(self._timeline_writer.timeline)
        return wire.LogPosition(index, digest, index + state.ahead, state.restored_at, lineage, state.feature_level)

    @property
    def _leads(self) -> bool:
        return self._raft.leader_id() == self._raft.status().node_id

    def _sent(self, response: wire.Pulled | wire.Compared | wire.Records) -> bytes:
        encoded = wire.encode(response)
        self.sent_bytes += len(encoded)
        return encoded


def check_secondary_level(supported_level: int, level: FeatureLevel) -> None:
    """Raise FailedPrecondition if a secondary does not support the primary's feature level."""
    if supported_level < level:
        raise FailedPrecondition(
            f"the primary is at feature level {level:d}, and the secondary supports only level {supported_level}:"
            " upgrade all nodes of the secondary"
        )


def _reached_revision(report: wire.Report) -> int:
    return report.revision if report.downstream_revision is None else min(report.revision, report.downstream_revision)


def _no_primary() -> FailedPrecondition:
    return FailedPrecondition("this cluster is not a primary: see its `sys/replication/status`")
