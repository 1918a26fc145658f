"""The leader's view of which members serve clients, and of how many can fail before the service stops."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from holdfast.cluster.raft.autopilot import AutopilotState, majority
from holdfast.cluster.raft.consensus import Consensus, PeerProgress
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.members.member_status import MemberStatus
from holdfast.server.service.checks import FailedCheck
from holdfast.server.service.reasons import Reason
from holdfast.server.service.tolerance import limit_tolerance

SILENT_MS_MAX = 1000
"""A member that has been silent for longer is not queried, so that it delays no scrape."""


class _Report(NamedTuple):
    """What a member last said of itself. Its reason may be one that only a later release has."""

    unready_reason: str = ""
    failed_checks: tuple[FailedCheck, ...] = ()


def with_readiness(
    state: AutopilotState, reasons: Mapping[str, str], failures: Mapping[str, Collection[FailedCheck]]
) -> AutopilotState:
    """Return Raft's view, restricted to the members that are ready. reasons: why a member is not, by node ID.

    The service needs a majority of voters that replicate, ready or not, and one ready voter to lead them.
    """
    servers = tuple(
        replace(server, healthy=False, reason=reason)
        if server.healthy and (reason := reasons.get(server.node_id))
        else server
        for server in state.servers
    )
    ready = {server.node_id for server in servers if server.healthy and server.voter}
    ready_voters = len(ready)
    tolerance = limit_tolerance(
        max(0, min(state.failure_tolerance, ready_voters - 1)),
        quorum=majority(len(state.voters)),
        running={server.node_id for server in state.servers if server.healthy and server.voter},
        ready=ready,
        failures=failures,
    )
    return replace(
        state,
        servers=servers,
        healthy=all(server.healthy for server in servers),
        failure_tolerance=tolerance,
    )


def check_ready_voter_remains(state: AutopilotState, leaving_id: str) -> None:
    """Raise FailedPrecondition if a member is the last ready voter. Raft itself checks that a majority remains."""
    voters = [server for server in state.servers if server.voter]
    unready = [f"{server.node_id}: {server.reason}" for server in voters if server.reason]
    if unready and [server.node_id for server in voters if server.healthy] == [leaving_id]:
        raise FailedPrecondition(
            f"{leaving_id} is the last voter that is unsealed and ready ({', '.join(unready)}), so the cluster would"
            " stop serving: unseal or repair another voter first, or confirm with force"
        )


class MemberHealth:
    """Adds the members' readiness to autopilot's reports. Autopilot's own decisions never see it.

    raft_state: returns autopilot's view; raises Unavailable except on the leader.
    query: returns a member's own status, or None if it is unknown.
    """

    def __init__(
        self,
        consensus: Consensus,
        raft_state: Callable[[], AutopilotState],
        query: Callable[[str], Awaitable[MemberStatus | None]],
    ) -> None:
        self._consensus = consensus
        self._raft_state = raft_state
        self._query = query
        self._reports: dict[str, _Report] = {}

    async def refresh(self) -> None:
        """On the leader, query the members."""
        peers = self._consensus.status().peers if self._consensus.leads() else ()
        reports = await asyncio.gather(*map(self._fetch_report, peers))
        self._reports = {peer.member.node_id: report for peer, report in zip(peers, reports, strict=True)}

    def failures(self) -> dict[str, tuple[FailedCheck, ...]]:
        """Return the members that had failed checks at the last `refresh`."""
        return {node_id: report.failed_checks for node_id, report in self._reports.items() if report.failed_checks}

    def latest(self) -> AutopilotState:
        """Return the state with the readiness as of the last `refresh`. Raises Unavailable except on the leader."""
        reasons = {node_id: report.unready_reason for node_id, report in self._reports.items()}
        return with_readiness(self._raft_state(), reasons, self.failures())

    async def assess(self) -> AutopilotState:
        """Query the members, and return the state. Raises Unavailable except on the leader."""
        await self.refresh()
        return self.latest()

    async def _fetch_report(self, peer: PeerProgress) -> _Report:
        responds = peer.leader or (peer.connected and peer.last_contact_ms <= SILENT_MS_MAX)
        status = await self._query(peer.member.node_id) if responds else None
        if status is not None:
            return _Report(Reason.SEALED.value if status.sealed else status.unready_reason, status.failed_checks)
        previous = self._reports.get(peer.member.node_id, _Report())
        if not peer.eligible:
            return previous._replace(unready_reason=Reason.SEALED.value)
        return previous._replace(unready_reason="") if previous.unready_reason == Reason.SEALED else previous
