"""How `holdfast` prints the members and autopilot."""

from typing import TYPE_CHECKING

from holdfast.client.cli.output.formats import pairs, table
from holdfast.client.durations import format_duration
from holdfast.client.operator_results import AutopilotConfiguration, AutopilotServer, AutopilotState

if TYPE_CHECKING:
    from holdfast.client.operator_results import Peer, PeerList


UNREACHED_S = 10.0
"""How long a member may go without ever responding to the leader before a hint is shown."""


def peers_value(membership: PeerList) -> dict[str, object]:
    """Return the members as they appear in JSON."""
    servers = [
        {
            "node_id": peer.node_id,
            "address": peer.cluster_address,
            "api_address": peer.api_address,
            "leader": peer.leader,
            "voter": peer.voter,
            "connected": peer.connected,
            "eligible": peer.eligible,
            "sealed": peer.sealed,
            "impairments": list(peer.impairments),
            "match_index": peer.match_index,
            "last_contact_ms": peer.last_contact_ms,
        }
        for peer in membership.peers
    ]
    facts = {
        "term": membership.term,
        "commit_index": membership.commit_index,
        "applied_index": membership.applied_index,
    }
    return {"data": {"config": {"index": membership.index, "servers": servers}, **facts}}


_IMPAIRMENTS = {
    "sealed": "it is sealed",
    "restoring": "it waits for the snapshot of a restore",
    "audit_failed": "its audit devices fail",
    "disk_low": "its free disk space is below the reserve",
    "clock_skewed": "its clock is wrong",
    "disk_slow": "its disk is slow",
}


def peers_text(membership: PeerList) -> str:
    """Format the members as a table, with notes."""
    headings = ["Node", "Cluster Address", "API Address", "State", "Voter", "Unsealed", "Behind", "Last Contact"]
    unreached = [
        why_unreached(peer.node_id, peer.cluster_address, peer.last_contact_ms / 1000)
        for peer in membership.peers
        if not (peer.leader or peer.connected or peer.match_index)
    ]
    impaired = [
        f"{peer.node_id} should not lead: {'; '.join(_IMPAIRMENTS.get(name, name) for name in peer.impairments)}."
        for peer in membership.peers
        if peer.impairments and peer.impairments != ("sealed",) and (peer.leader or peer.connected)
    ]
    rows = [_row(peer, membership) for peer in membership.peers]
    return "\n".join([table(headings, rows), *filter(None, unreached), *impaired])


def _row(peer: Peer, membership: PeerList) -> list[object]:
    state = "leader" if peer.leader else "follower" if peer.connected else "unreachable"
    contact = "-" if peer.leader else f"{peer.last_contact_ms / 1000:.1f}s ago"
    behind = max(0, membership.commit_index - peer.match_index)
    is_unsealed = peer.eligible if peer.sealed is None else not peer.sealed
    unsealed = is_unsealed if peer.leader or peer.connected else "unknown"
    return [peer.node_id, peer.cluster_address, peer.api_address, state, peer.voter, unsealed, behind, contact]


def state_value(cluster: AutopilotState) -> dict[str, object]:
    """Return the members' health as it appears in JSON."""
    servers = {
        server.node_id: {
            "id": server.node_id,
            "address": server.address,
            "status": _status(server),
            "healthy": server.healthy,
            "reason": server.reason or None,
            "stable_seconds": server.stable.total_seconds(),
            "last_contact_seconds": server.last_contact.total_seconds(),
            "last_index": server.last_index,
            "last_term": server.last_term,
            "clock_skew_ms": server.clock_skew_ms,
        }
        for server in cluster.servers
    }
    return {
        "healthy": cluster.healthy,
        "failure_tolerance": cluster.failure_tolerance,
        "leader": cluster.leader,
        "voters": list(cluster.voters),
        "servers": servers,
    }


def state_text(cluster: AutopilotState) -> str:
    """Format the members' health as a table."""
    whole = {"Healthy": cluster.healthy, "Failure Tolerance": cluster.failure_tolerance, "Leader": cluster.leader}
    headings = ["Node", "Address", "Status", "Healthy", "Stable For", "Last Contact", "Last Term", "Last Index"]
    headings.append("Clock Skew")
    rows: list[list[object]] = [
        [
            server.node_id,
            server.address,
            _status(server),
            f"false ({server.reason})" if server.reason else server.healthy,
            f"{server.stable.total_seconds():.0f}s",
            f"{server.last_contact.total_seconds():.1f}s ago",
            server.last_term,
            server.last_index,
            "unknown" if server.clock_skew_ms is None else f"{server.clock_skew_ms / 1000:+.1f}s",
        ]
        for server in cluster.servers
    ]
    unreached = [
        why_unreached(server.node_id, server.address, server.last_contact.total_seconds())
        for server in cluster.servers
        if not (server.healthy or server.last_index)
    ]
    return "\n".join([f"{pairs(whole)}\n\n{table(headings, rows)}", *filter(None, unreached)])


def why_unreached(node_id: str, address: str, silent_s: float) -> str:
    """Return a hint about a member that has never responded to the leader, or "" if it is too early to tell."""
    if silent_s < UNREACHED_S:
        return ""
    return (
        f"{node_id} has never responded to this leader in {silent_s:.0f}s. Check that it is running, that its"
        f" cluster address is {address}, and that its certificate is for this node ID."
    )


def _status(server: AutopilotServer) -> str:
    return "leader" if server.leader else "voter" if server.voter else "non-voter"


def config_value(config: AutopilotConfiguration) -> dict[str, object]:
    """Return the autopilot configuration as it appears in JSON."""
    return {
        "cleanup_dead_servers": config.cleanup_dead_servers,
        "dead_server_last_contact_threshold": format_duration(config.dead_server_last_contact_threshold),
        "last_contact_threshold": format_duration(config.last_contact_threshold),
        "max_trailing_logs": config.max_trailing_logs,
        "min_quorum": config.min_quorum,
        "server_stabilization_time": format_duration(config.server_stabilization_time),
    }


def config_text(config: AutopilotConfiguration) -> str:
    """Format the autopilot configuration as a table."""
    return pairs({name.replace("_", " ").title(): value for name, value in config_value(config).items()})
