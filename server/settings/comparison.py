"""Compares this node's cluster settings with the other members', and finds unaudited secondaries. It only reports."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping

import structlog
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.replication.replication import Replication
from holdfast.server.members.member_status import MemberStatus
from holdfast.server.settings.scopes import REPLICATED_AUDIT, find_differing

EVERY_S = 5.0

_log = structlog.stdlib.get_logger(__name__)


class SettingsComparison(Collector):
    """The differences that this node knows of.

    digests: those of this node's settings.
    query: returns a member's own status, or None if it is unknown.
    is_audited: returns whether this node has an audit device, or None if it cannot tell.
    """

    def __init__(
        self,
        digests: Mapping[str, bytes],
        *,
        consensus: Consensus,
        replication: Replication,
        query: Callable[[str], Awaitable[MemberStatus | None]],
        is_audited: Callable[[], Awaitable[bool | None]],
    ) -> None:
        self._digests = digests
        self._consensus = consensus
        self._replication = replication
        self._query = query
        self._is_audited = is_audited
        self._statuses: dict[str, MemberStatus] = {}
        """The latest answer of each other member."""
        self._differences: list[tuple[str, str]] = []
        """The member and the key of each difference."""
        self._unaudited: list[str] = []
        """The IDs of the unaudited secondaries; this cluster may be one."""

    async def step(self) -> float:
        """Query the other members. Return the time until the next step."""
        raft = self._consensus.status()
        others = sorted({peer.member.node_id for peer in raft.peers} - {raft.node_id})
        answers = await asyncio.gather(*map(self._query, others))
        self._statuses = {
            member: status
            for member, answer in zip(others, answers, strict=True)
            if (status := answer or self._statuses.get(member)) is not None
        }
        is_whole = self._replication.state_tracker.whole
        self._replication.source.audited = await self._is_audited() if is_whole else None
        before = self.describe()
        self._differences = [
            (member, key)
            for member, status in self._statuses.items()
            for key in find_differing(self._digests, status.settings)
        ]
        self._unaudited = self._find_unaudited()
        if (after := self.describe()) != before:
            if after:
                _log.warning("settings_differ", differences=after)
            else:
                _log.info("settings_agree")
        return EVERY_S

    def _find_unaudited(self) -> list[str]:
        source = self._replication.source
        state = self._replication.state_tracker.current
        if state is None or source.audited is None:
            return []
        if source.audited:
            reports = (source.heard[entry.id].report for entry in state.secondaries if entry.id in source.heard)
            return [report.secondary for report in reports if report.audited is False]
        leader = self._statuses.get(self._consensus.leader_id())  # only the leader hears from the primary
        primary_audited = self._replication.reporter.primary_audited if leader is None else leader.primary_audited
        return [state.following.secondary_id] if state.following is not None and primary_audited else []

    def list_names(self) -> list[str]:
        """Return what differs, but not where. A caller without a token must not learn which member is unaudited."""
        return sorted({key for _, key in self._differences}) + ([REPLICATED_AUDIT] if self._unaudited else [])

    def describe(self) -> list[str]:
        """Return each difference with its member or secondary."""
        return [
            *(f"{key} (on {member})" for member, key in self._differences),
            *(f"{REPLICATED_AUDIT} (the secondary {name} has no audit device)" for name in self._unaudited),
        ]

    def collect(self) -> Iterator[Metric]:
        settings = GaugeMetricFamily(
            "holdfast_setting_differs",
            "1 for each cluster setting of node.yaml in which a member differs from this node.",
            labels=["member", "setting"],
        )
        for difference in self._differences:
            settings.add_metric(difference, 1)
        yield settings
        unaudited = GaugeMetricFamily(
            "holdfast_replication_secondary_unaudited",
            "1 for each secondary that has no audit device although its primary has one.",
            labels=["secondary"],
        )
        for name in self._unaudited:
            unaudited.add_metric([name], 1)
        yield unaudited
