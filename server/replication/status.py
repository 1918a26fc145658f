"""The replication status of a primary or a secondary."""

import math
from typing import Any

import msgspec

from holdfast.cluster.peer.tls import ca_names
from holdfast.cluster.raft.consensus import ConsensusStatus
from holdfast.cluster.replication import forks, unsent
from holdfast.cluster.replication.promotion_wait import PromotionWait
from holdfast.cluster.replication.records import Mode, ReplicationState, Role, Secondary, Site
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.runtime import Runtime
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.gateways.common.health import PrimaryHealth
from holdfast.server.replication.readiness import Readiness

SILENT_S = 10.0
"""A secondary, which reports once per second, counts as disconnected after this long without a report."""

HEALTH_EPOCHS = 16
"""How many epochs a health check lists, and so across how many promotions a client recognizes a successor."""

_STATES = {"following": "stream-wals", "copying": "merkle-sync"}
"""Vault's names for the states of a secondary."""


def status_of(
    replication: Replication, readiness: Readiness, consensus: ConsensusStatus, runtime: Runtime, mode: Mode = Mode.DR
) -> dict[str, Any]:
    """Return the leader's view of the status of one replication mode. Fields that Vault also has use Vault's names."""
    current = replication.state_tracker.current
    replication_state = None if current is None else current.part(mode)
    if replication_state is None:
        return {"mode": "disabled"}
    replication_state = msgspec.structs.replace(
        replication_state,
        secondaries=tuple(entry for entry in replication_state.secondaries if entry.mode is mode),
        invitations=tuple(entry for entry in replication_state.invitations if entry.mode is mode),
    )
    site = replication.site()
    status: dict[str, Any] = {
        "mode": replication_state.role.value,
        "cluster_id": site.cluster_id,
        "epoch": {"number": replication_state.epoch.number, "id": replication_state.epoch.id},
        "stop_writes_after_seconds": replication_state.stop_writes_after_s,
    }
    status["trusted_clusters"] = _trusted_clusters(replication.state_tracker.current)
    status["has_unsent"] = unsent.exists(replication.receiver.state)
    status["drill"] = replication.in_drill()
    if replication_state.role is Role.SECONDARY:
        status["revoked"] = replication.revocations.is_revoked
    if mode is Mode.DR:
        status["merkle_root"] = replication.total.now().hex()
    if replication_state.role is Role.PRIMARY:
        return status | _primary(replication, replication_state, mode, consensus, runtime)
    status["promotion"] = _promotion(replication.transitions.promotion_wait)
    return status | _secondary(replication, replication_state, runtime) | _readiness(readiness)


def primary_health(replication: Replication) -> PrimaryHealth | None:
    """Return this node's view of its cluster as a primary, or None if it is not one."""
    current = replication.state_tracker.current
    if current is None or current.role is not Role.PRIMARY:
        return None
    return PrimaryHealth(
        epochs=[epoch.id for epoch in current.epochs[-HEALTH_EPOCHS:]],
        may_be_replaced=replication.fence.may_be_replaced(),
        fenced=replication.fence.rejects_writes(),
    )


def _promotion(wait: PromotionWait) -> dict[str, Any] | None:
    if (left_s := wait.left_s) is not None:
        return {"state": "waiting", "wait_seconds": math.ceil(left_s)}
    return {"state": "finishing", "wait_seconds": 0} if wait.is_finishing else None


def _trusted_clusters(replication_state: ReplicationState | None) -> list[dict[str, Any]]:
    """Return the CAs of the clusters that this one communicates with, now or after a promotion."""
    parts = () if replication_state is None else (replication_state.upstream, replication_state)
    sites = {site.cluster_id: site for part in parts if part is not None for site in part.known_sites()}
    return [
        {"cluster_id": site.cluster_id, "cluster_name": site.name, "cas": _ca_names(site)} for site in sites.values()
    ]


def _ca_names(site: Site) -> list[str]:
    try:
        return ca_names(site.authority.encode())
    except ValueError:
        return []  # an unusable bundle is logged when it arrives, and must not hide the status


def _readiness(readiness: Readiness) -> dict[str, Any]:
    problems, result = readiness.problems(), readiness.result
    return {
        "whole": not problems,
        "copied": readiness.copied,
        "problems": list(problems),
        "last_check": None if result is None else rfc3339_of(result.checked_at),
    }


def _primary(
    replication: Replication,
    replication_state: ReplicationState,
    mode: Mode,
    consensus: ConsensusStatus,
    runtime: Runtime,
) -> dict[str, Any]:
    secondaries = [_secondary_status(replication, entry, consensus, runtime) for entry in replication_state.secondaries]
    return {
        "state": "running",
        "last_index": consensus.applied_index,
        "last_wal": consensus.applied_index,
        f"last_{mode.value}_wal": consensus.applied_index,
        "known_secondaries": [entry.id for entry in replication_state.secondaries],
        "secondaries": secondaries,
        "invited": [entry.id for entry in replication_state.invitations if entry.expires_ms > runtime.now_ms()],
        "superseding": ", ".join(replication_state.announce_to),
        "fenced": replication.fence.rejects_writes(),
        "sent_bytes": replication.source.sent_bytes,
    }


def _secondary_status(
    replication: Replication, secondary: Secondary, consensus: ConsensusStatus, runtime: Runtime
) -> dict[str, Any]:
    heard = replication.source.heard.get(secondary.id)
    silent_s = None if heard is None else runtime.monotonic() - heard.at_s
    connected = silent_s is not None and silent_s < SILENT_S
    report = None if heard is None else heard.report
    canary_s, age_s = replication.canaries.round_trip_s(secondary.id), replication.canaries.age_s(secondary.id)
    return {
        "node_id": secondary.id,
        "cluster_id": secondary.site.cluster_id,
        "cluster_name": secondary.site.name,
        "region": secondary.site.region,
        "cluster_address": next(iter(_addresses(secondary.site)), ""),
        "unreachable_nodes": {} if report is None else report.unreachable,
        "connection_status": "connected" if connected else "disconnected",
        "state": "unknown" if report is None else report.state,
        "last_heartbeat": None if silent_s is None else rfc3339_of(runtime.wall_clock() - silent_s),
        "last_index": 0 if report is None else report.index,
        "lag_entries": None if report is None else max(0, consensus.applied_index - report.index),
        "lag_ms": None if report is None or report.lag_ms < 0 else report.lag_ms,
        "canary_ms": None if canary_s is None else round(canary_s * 1000, 1),
        "replication_primary_canary_age_ms": "" if age_s is None else str(round(age_s * 1000)),
    }


def _addresses(site: Site | None) -> list[str]:
    return [] if site is None else [f"https://{address}" for address in site.nodes.values()]


def _secondary(replication: Replication, replication_state: ReplicationState, runtime: Runtime) -> dict[str, Any]:
    receiver = replication.receiver
    bookmark, progress = receiver.current, receiver.progress
    index = 0 if bookmark is None else bookmark.index
    primary = replication_state.primary
    heard = progress.heard_s > float("-inf")
    if replication_state.superseded is not None:
        activity = "putting away what was not sent"
    elif primary is None:
        activity = "waiting for a primary"
    else:
        activity = "refused" if receiver.forked else progress.state
    addresses = _addresses(primary)
    contact = rfc3339_of(runtime.wall_clock() - (runtime.monotonic() - progress.heard_s)) if heard else None
    return {
        "state": _STATES.get(activity, "idle"),
        "activity": activity,
        "primary_cluster_addr": next(iter(addresses), ""),
        "known_primary_cluster_addrs": addresses,
        "primaries": [
            {
                "cluster_address": address,
                "connection_status": "connected" if heard and not progress.trouble else "disconnected",
                "last_heartbeat": contact,
            }
            for address in addresses
        ],
        "secondary_id": replication_state.secondary_id,
        "primary": None
        if primary is None
        else {
            "cluster_id": primary.cluster_id,
            "cluster_name": primary.name,
            "region": primary.region,
            "nodes": dict(primary.nodes),
        },
        "connection_state": "ready" if heard and not progress.trouble else "transient-failure",
        "trouble": forks.STOPPED if activity == "refused" and receiver.forked else progress.trouble,
        "forked": receiver.forked,
        "unreachable_nodes": dict(replication.reachability.unreachable),
        "last_remote_index": progress.head,
        "last_remote_wal": index,
        "last_index": index,
        "lag_entries": max(0, progress.head - index),
        "lag_ms": round(receiver.lag_s * 1000) if progress.current_s > float("-inf") else None,
        "records_received": progress.received,
        "ranges_compared": progress.compared,
        "compared_at_index": progress.checked_at,
        "repairs": progress.repaired,
        "received_bytes": 0 if receiver.primary is None else receiver.primary.received_bytes,
        "last_contact": contact,
    }
