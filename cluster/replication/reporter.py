"""A secondary's status reports. Its leader sends one to every node of the primary each second, so that any node can
show the status and the primary's leader can enforce fencing.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import wire
from holdfast.cluster.replication.receiver import Receiver
from holdfast.cluster.replication.records import Bookmark, Site
from holdfast.cluster.replication.remote_primary import PrimaryError, RemotePrimary
from holdfast.cluster.replication.source import Source
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.runtime import Runtime

EVERY_S = 1.0
IN_TIME_S = 0.5
RESPONSE_TIMEOUT_S = 5.0
SILENT_LONGER_S = 60.0
"""How long a secondary withholds its status reports beyond the time at which its promotion was due, in seconds.

This covers a promotion whose first write has an unknown outcome. Every other one resumes the reports when it ends.
"""

OnReported = Callable[[wire.Reported], Awaitable[None]]
"""Called with the primary's response to a report."""


@dataclass(frozen=True)
class _Checkpoint:
    """A revision of the primary, paired with this cluster's own revision at a time when it had applied that one.

    epoch: the id of the primary's tenure that `primary_revision` belongs to.
    """

    epoch: str = ""
    primary_revision: int = 0
    own_revision: int = 0


class Reporter:
    """Sends a secondary's status reports to its primary. site: returns this cluster's description."""

    def __init__(
        self,
        raft: RaftNode,
        receiver: Receiver,
        source: Source,
        state_tracker: ReplicationStateTracker,
        site: Callable[[], Site],
        on_reported: OnReported,
        runtime: Runtime,
    ) -> None:
        self._raft = raft
        self._receiver = receiver
        self._source = source
        self._state_tracker = state_tracker
        self._site = site
        self._on_reported = on_reported
        self._runtime = runtime
        self._stamps: dict[str, float] = {}
        self._fenced: dict[str, bool] = {}
        self._in_flight: dict[str, asyncio.Task[wire.Reported | None]] = {}
        self._last_s = runtime.monotonic()
        self._silent_until_s = float("-inf")
        self._downstream_reached = self._downstream_next = _Checkpoint()
        self.released: wire.Released | None = None
        self.primary_audited = False
        """Whether the primary had an audit device when it last told this node."""
        self.supported_level = 0
        """The highest feature level that this cluster and its own secondaries support; 0 while that is unknown."""
        self.list_unreachable: Callable[[], Mapping[str, str]] = dict
        """Returns `Reachability.unreachable`."""

    async def step(self) -> float:
        """Send a report if this node is the leader of a secondary. Return the time until the next step."""
        current, replication_state, primary = (
            self._state_tracker.current,
            self._state_tracker.following,
            self._receiver.primary,
        )
        now_s = self._runtime.monotonic()
        if current is None or replication_state is None or primary is None:
            expected = replication_state is None or replication_state.primary is not None
            if not self._raft.leader_term() or (expected and now_s >= self._silent_until_s):
                self._last_s = now_s  # another node may have reported until now
            self._stamps.clear()
            self.primary_audited = False
            await self.stop()
            return EVERY_S
        if now_s >= self._silent_until_s:
            bookmark, progress = self._receiver.current, self._receiver.progress
            if bookmark is not None and (bookmark.forked or not bookmark.whole):
                bookmark = None  # it is not in the primary's log, or a promotion would roll back to an earlier position
            downstream = () if current is replication_state else tuple(one.site for one in current.secondaries)
            report = wire.Report(
                secondary=replication_state.secondary_id,
                epochs=replication_state.epochs,
                site=self._site(),
                state=progress.state,
                index=0 if bookmark is None else bookmark.index,
                revision=0 if bookmark is None else bookmark.revision,
                lag_ms=min(int(self._receiver.lag_s * 1000), 2**53) if progress.current_s > 0 else -1,
                canary=self._receiver.canary,
                released=self.released,
                lease_queries=self._source.lease_queries.outgoing(),
                supported_level=self.supported_level,
                audited=self._source.audited,
                unreachable=dict(self.list_unreachable()),
                downstream=downstream,
                downstream_revision=self._track_downstream(bookmark) if downstream else None,
            )
            responses = await self._report_to_all(primary, report)
            progress.primary_fenced = any(map(self._fenced.get, primary.nodes))
            if audited := [response.audited for response in responses if response.audited is not None]:
                self.primary_audited = any(audited)
            newest = max(responses, key=lambda one: one.head, default=None)
            if newest is not None and newest.head >= report.index:  # otherwise its settings may be outdated
                await self._on_reported(newest)
        return max(0.0, EVERY_S - (self._runtime.monotonic() - now_s))

    def _track_downstream(self, bookmark: Bookmark | None) -> int:
        """Return how far this secondary's own DR secondaries have replicated, as a revision of the primary; 0 if
        unknown.

        They report their progress in this cluster's revisions. Each _Checkpoint maps one of those to a revision of the
        primary, and the result comes from the latest checkpoint that all of them have reached.
        """
        if bookmark is None:
            return 0
        if self._source.replicated_revision() >= self._downstream_next.own_revision:
            self._downstream_reached = self._downstream_next
            self._downstream_next = _Checkpoint(bookmark.epoch, bookmark.revision, self._raft.state.last_revision)
        return self._downstream_reached.primary_revision if self._downstream_reached.epoch == bookmark.epoch else 0

    async def _report_to_all(self, primary: RemotePrimary, report: wire.Report) -> list[wire.Reported]:
        """Report to all nodes, and return the responses that arrive in time. A slow node is skipped until its request
        completes, so that it does not delay the reports to the others.
        """
        for node in primary.nodes:
            if node not in self._in_flight:
                self._in_flight[node] = asyncio.ensure_future(self._report(primary, node, report))
        await asyncio.wait(self._in_flight.values(), timeout=IN_TIME_S)
        done = [node for node, task in self._in_flight.items() if task.done()]
        responses = [self._in_flight.pop(node).result() for node in done]
        return [response for response in responses if response is not None]

    async def stop(self) -> None:
        """Cancel the reports in flight."""
        pending, self._in_flight = self._in_flight, {}
        for task in pending.values():
            task.cancel()
        if pending:
            await asyncio.wait(pending.values())

    async def _report(self, primary: RemotePrimary, node: str, report: wire.Report) -> wire.Reported | None:
        report = replace(report, echo=self._stamps.get(node, 0.0))
        try:
            response = await primary.send_to_node(
                node, wire.REPORT, report, wire.Reported, timeout_s=RESPONSE_TIMEOUT_S
            )
        except PrimaryError as trouble:
            self._fenced[node] = False
            if trouble.may_have_arrived:
                self._last_s = self._runtime.monotonic()
            return None
        self._last_s = self._runtime.monotonic()
        self._stamps[node] = response.stamp
        self._fenced[node] = response.fenced
        self._source.lease_queries.merge(response.lease_queries)
        return response

    def silence(self, seconds: float) -> float:
        """Suspend status reports before a promotion, so that `stop-writes-after` halts the primary.

        Return the time until the latest report is `seconds` old.
        """
        left_s = self.wait_s(seconds)
        self._silent_until_s = self._runtime.monotonic() + left_s + SILENT_LONGER_S
        return left_s

    def resume(self) -> None:
        """Resume the status reports that a promotion suspended, because this cluster has left the old primary."""
        self._silent_until_s = float("-inf")

    def wait_s(self, seconds: float) -> float:
        """Return the seconds until this secondary's latest status report to its primary is `seconds` old."""
        return max(0.0, seconds - (self._runtime.monotonic() - self._last_s))
