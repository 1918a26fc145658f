"""Assembles a node's service checks, and reports their result to health checks and to the leader."""

from collections.abc import Sequence
from typing import Protocol

import holdfast
from holdfast.cluster.leader_loop import Job
from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.replication.records import Mode
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.seal import SealManager
from holdfast.core.assembly import Guards
from holdfast.core.imports.state import Phase
from holdfast.core.pipeline.probe import Probe
from holdfast.gateways.common.health import HealthReport, HealthState, state_of
from holdfast.server.audit.auditing import Auditing
from holdfast.server.clock.sync import ClockSync
from holdfast.server.import_status import ImportStatus
from holdfast.server.members.member_status import MemberStatus
from holdfast.server.replication.node_replication import NodeReplication
from holdfast.server.replication.status import primary_health
from holdfast.server.seal.sealing import Sealing
from holdfast.server.service.checks import FailedCheck
from holdfast.server.service.keep_alive import KeepAlive
from holdfast.server.service.links import LinkMonitor
from holdfast.server.service.metrics import ServiceCollector
from holdfast.server.service.monitor import ServiceMonitor


class Checked(Protocol):
    """A component whose failures need an operator, but do not affect readiness."""

    def failures(self) -> Sequence[FailedCheck]:
        """Return the checks that fail now."""


class FrontEnd(Protocol):
    """The side of a node that its clients and their load balancers see."""

    is_stopping: bool

    def refresh_health(self) -> None:
        """Tell the clients that watch the node's health about a change."""

    def set_keep_alive(self, is_enabled: bool) -> None:  # noqa: FBT001 - a setter
        """Choose whether clients' connections stay open."""


class NodeHealth:
    """A node's service checks."""

    def __init__(
        self,
        node_id: str,
        *,
        consensus: Consensus,
        network: PeerNetwork,
        seal: SealManager,
        sealing: Sealing,
        replication: NodeReplication,
        clock_sync: ClockSync,
        import_status: ImportStatus,
        probe: Probe,
        guards: Guards,
        auditing: Auditing,
        other_checks: Sequence[Checked],
        front_end: FrontEnd,
        runtime: Runtime,
    ) -> None:
        self._node_id = node_id
        self._consensus = consensus
        self._seal = seal
        self._sealing = sealing
        self._replication = replication
        self._clock_sync = clock_sync
        self._import_status = import_status
        self._front_end = front_end
        self._links = LinkMonitor(consensus, network)
        self._checked = (self._links, *other_checks)
        self.monitor = ServiceMonitor(
            state=self._state,
            probe=probe,
            guards=guards,
            confirm_audit_outage=auditing.confirm_outage,
            reaches_leader=self._links.reaches_leader,
            on_change=self.announce_change,
        )
        self.keep_alive = KeepAlive(self.monitor.summarize, front_end.set_keep_alive, runtime.monotonic)
        self.collector = ServiceCollector(self.monitor.summarize, self.failed_checks)

    def list_jobs(self) -> list[Job]:
        """Return the background jobs, which run on every node."""
        return [
            Job("keep-alive", self.keep_alive.step, rest=self.keep_alive.rest),
            Job("links", self._links.step),
            *(Job(name, probe.step, rest=probe.rest) for name, probe in self.monitor.probes.items()),
        ]

    def on_unsealed(self) -> None:
        """Repeat the service checks."""
        self.monitor.restart()

    def announce_change(self) -> None:
        """Tell the clients that the node's health may have changed."""
        self._front_end.refresh_health()
        self.keep_alive.refresh()

    def failed_checks(self) -> tuple[FailedCheck, ...]:
        """Return the failures that need an operator, but do not affect readiness."""
        return tuple(failure for component in self._checked for failure in component.failures())

    def report(self) -> HealthReport:
        """Return the response to a health check."""
        service = self.monitor.summarize()
        return HealthReport(
            state=service.state,
            reason=service.reason_code,
            node_id=self._node_id,
            version=holdfast.__version__,
            leader_id=self._consensus.leader_id(),
            dr_mode=self._replication.state_tracker.role(Mode.DR),
            performance_mode=self._replication.state_tracker.role(Mode.PERFORMANCE),
            drill=self._replication.in_drill(),
            clock_skew_ms=self._clock_sync.skew_ms(self._node_id),
            primary=primary_health(self._replication),
            round_trip_ms=self._clock_sync.round_trip_ms,
        )

    async def report_when_settled(self) -> HealthReport:
        """Like `report`, but wait briefly until the health of a node that was just unsealed is known."""
        await self.monitor.settle()
        return self.report()

    def member_status(self, setting_digests: dict[str, bytes]) -> MemberStatus:
        """Return the response to another member's query."""
        service = self.monitor.summarize()
        return MemberStatus(
            sealed=self._seal.sealed,
            version=holdfast.__version__,
            unready_reason="" if service.ready else service.reason_code,
            settings=setting_digests,
            primary_audited=self._replication.reporter.primary_audited,
            failed_checks=self.failed_checks(),
        )

    def _state(self) -> HealthState:
        self._sealing.check()
        if self._front_end.is_stopping:
            return HealthState.STOPPING
        if self._sealing.is_waking or (self._consensus.is_outdated() and not self._seal.sealed):
            return HealthState.NO_LEADER
        return state_of(
            self._consensus,
            initialized=self._seal.initialized,
            sealed=self._seal.sealed,
            secondary=self._replication.state_tracker.closed,
            importing=self._import_status.get_state() == Phase.IMPORTING,
        )
