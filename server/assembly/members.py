"""What a node knows about the other members: their health and their settings."""

from dataclasses import dataclass

from holdfast.server.assembly.audit import AuditParts
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.later import Later
from holdfast.server.members.member_status import MemberStatuses
from holdfast.server.service.members import MemberHealth
from holdfast.server.settings.comparison import SettingsComparison
from holdfast.server.settings.scopes import compute_digests
from holdfast.server.telemetry.cluster_gauges import AutopilotCollector


@dataclass(frozen=True, kw_only=True)
class MemberParts:
    """The components that query the members, and answer their queries."""

    statuses: MemberStatuses
    health: MemberHealth
    settings: SettingsComparison
    ignored_settings: list[str]
    """This node's changed settings that apply only to a new cluster. `Node.start` fills it once the seal is loaded."""


def build_members(base: BaseParts, consensus: ConsensusParts, audit: AuditParts, later: Later) -> MemberParts:
    """Set up the leader's reports on the members' health, and the comparison of their cluster settings."""
    digests = compute_digests(base.config)
    statuses = MemberStatuses(base.network, base.config.node_id, lambda: later.health.node.member_status(digests))
    health = MemberHealth(consensus.instrumented, consensus.raft.autopilot_state, statuses.query)
    base.metrics.before_scrape(health.refresh)
    base.metrics.add_collector(AutopilotCollector(health.latest))
    settings = SettingsComparison(
        digests,
        consensus=consensus.instrumented,
        replication=consensus.replication,
        query=statuses.query,
        is_audited=audit.auditing.is_audited,
    )
    base.metrics.add_collector(settings)
    return MemberParts(statuses=statuses, health=health, settings=settings, ignored_settings=[])
