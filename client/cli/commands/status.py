"""`holdfast status`: a node's seal status, its role, and whether it serves clients."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.operator.seal_provider import health_facts, health_text
from holdfast.client.cli.output.errors import EXIT_LOCAL
from holdfast.client.cli.output.formats import Format, pairs, timestamp
from holdfast.client.durations import format_duration
from holdfast.proto.errors import HoldfastError

if TYPE_CHECKING:
    from holdfast.client.operator_results import SealStatus, ServiceStatus

EXIT_SEALED = 2

LEADER_FIELDS = (
    "is_self",
    "active_time",
    "leader_address",
    "leader_cluster_address",
    "raft_committed_index",
    "raft_applied_index",
)
"""The fields of sys/leader that Vault's `status` prints."""

_SERVICE_TIMEOUT_S = 3.0

_CONTACT_LOST = timedelta(seconds=1)
"""Quorum contact older than this is reported as lost. A healthy node has contact many times a second."""


@click.command(cls=Command, context_settings=SETTINGS)
@click.option("--ready", is_flag=True, help="Exit with 2 unless the node does what its role requires.")
@pass_app
def status(app: App, *, ready: bool) -> None:
    """Show a node's seal status, role and readiness.

    With a token that may read sys/service-status, it also shows whether writes are served, the failure tolerance and
    Vault mode.

    Exit code: 0 unsealed, 1 error, 2 sealed. With -ready, 2 also if the node is not ready.

    \b
    Examples:
      holdfast status
      holdfast status -address=10.0.0.2:8200 -format=json
    """
    context = click.get_current_context()
    if app.follows(Difference.OUTPUT):
        context.exit(_show_as_vault(app, ready=ready))
    try:
        with app.grpc_client(max_retries=0) as client:
            seal_status = client.sys.seal_status()
    except HoldfastError as error:
        app.print_error(error)
        context.exit(EXIT_LOCAL)
    service = _read_service(app, seal_status)
    if service is not None and not seal_status.reason:  # add what only the leader knows
        next_step = f"{service.next_step} {seal_status.next_step}".strip()
        seal_status = replace(seal_status, reason=service.reason, next_step=next_step)
    if service is not None and service.differing_settings:  # these name the members
        seal_status = replace(seal_status, differing_settings=service.differing_settings)
    leader = _read_leader(app, seal_status)
    facts = status_facts(seal_status) | _service_facts(service) | leader
    rows = _leader_rows(seal_status, leader) | _service_rows(seal_status, service)
    config = app.config()
    facts |= {"address": config.url(config.locate(config.targets[0])), "namespace": config.namespace}
    if app.context is not None:
        facts["context"] = rows["Context"] = app.context.name
    if app.format is Format.TABLE:
        app.print_target()
    app.show(facts, lambda: status_text(seal_status, rows))
    if seal_status.sealed or (ready and (seal_status.ready is False or not seal_status.leader_id)):
        context.exit(EXIT_SEALED)


def _show_as_vault(app: App, *, ready: bool) -> int:
    """Print the status, and return the exit code."""
    from holdfast.client.cli.vault import node

    try:
        facts = node.read_seal_status(app)
        node.show_status(app, facts)
    except HoldfastError as error:
        app.print_error(error)
        return EXIT_LOCAL
    return (
        EXIT_SEALED if facts["sealed"] or (ready and (facts.get("ready") is False or not facts.get("leader_id"))) else 0
    )


def _read_leader(app: App, status: SealStatus) -> dict[str, Any]:
    """Return Vault's fields about the leader. Those that need a second request are omitted if it fails."""
    facts = {"storage_type": "raft", "ha_enabled": True, "is_self": status.role == "leader" and not status.sealed}
    if status.sealed:
        return facts
    try:
        config = app.config()
        only_this_node = {"addresses": config.url(config.targets[0])} if len(config.targets) > 1 else {}
        with app.grpc_client(
            max_retries=0, namespace="", wrap_ttl_s=0, timeout_s=_SERVICE_TIMEOUT_S, **only_this_node
        ) as client:
            leader = client.logical.read("sys/leader").data or {}
    except HoldfastError:
        return facts
    return facts | {name: leader[name] for name in LEADER_FIELDS if name in leader}


def _leader_rows(status: SealStatus, leader: Mapping[str, Any]) -> dict[str, object]:
    if status.sealed:
        return {"HA Enabled": True}
    rows: dict[str, object] = {"HA Enabled": True, "HA Mode": "active" if leader["is_self"] else "standby"}
    if not leader["is_self"] and leader.get("leader_address"):
        rows["Active Node Address"] = leader["leader_address"]
    return rows


def _read_service(app: App, status: SealStatus) -> ServiceStatus | None:
    """Return the details that need a token, or None: the command works without them."""
    if not (status.ready and app.config().token):
        return None
    try:
        with app.grpc_client(max_retries=0, namespace="", timeout_s=_SERVICE_TIMEOUT_S) as client:
            return client.sys.service_status()
    except HoldfastError:
        return None


def _service_facts(service: ServiceStatus | None) -> dict[str, Any]:
    if service is None:
        return {}
    return {
        "serves_reads": service.serves_reads,
        "serves_writes": service.serves_writes,
        "failure_tolerance": service.failure_tolerance,
        "vault_mode": service.vault_mode,
    }


def _service_rows(status: SealStatus, service: ServiceStatus | None) -> dict[str, object]:
    if service is None:
        return {"Vault Mode": "unknown (needs read on sys/service-status)"} if status.ready else {}
    return {
        "Serves Reads": service.serves_reads,
        "Serves Writes": "unknown" if service.serves_writes is None else service.serves_writes,
        "Failure Tolerance": "unknown" if service.failure_tolerance is None else service.failure_tolerance,
        "Vault Mode": "on" if service.vault_mode else "off",
    }


def status_facts(status: SealStatus) -> dict[str, Any]:
    """Return a seal status as it appears in JSON output, with Vault's field names such as `t` and `n`."""
    return {
        "type": status.type,
        "initialized": status.initialized,
        "sealed": status.sealed,
        "t": status.threshold,
        "n": status.shares,
        "progress": status.progress,
        "nonce": status.nonce,
        "version": status.version,
        "cluster_name": status.cluster_name,
        "cluster_id": status.cluster_id,
        "node_id": status.node_id,
        "role": status.role,
        "leader_id": status.leader_id or None,
        "quorum_contact_age_seconds": status.quorum_contact_age.total_seconds(),
        "last_seal_reason": status.last_seal_reason or None,
        "last_seal_time": timestamp(status.last_seal_time),
        "seal_providers": [health_facts(provider) for provider in status.seal_providers],
        "next_step": status.next_step or None,
        "ready": status.ready,
        "reason": status.reason or None,
        "replication_dr_mode": status.replication_dr_mode or None,
        "replication_performance_mode": status.replication_performance_mode or None,
        **({"import_state": status.import_state} if status.import_state else {}),
        **({"drill": True} if status.drill else {}),
        **({"foreign_peers": list(status.foreign_peers)} if status.foreign_peers else {}),
        **({"differing_settings": list(status.differing_settings)} if status.differing_settings else {}),
    }


def status_text(status: SealStatus, service_rows: Mapping[str, object] | None = None) -> str:
    """Format a seal status as a table, with only the rows relevant to the node's state."""
    rows: dict[str, object] = {
        "Node": status.node_id,
        "Seal Type": status.type,
        "Initialized": status.initialized,
        "Sealed": status.sealed,
    }
    if status.initialized:
        rows["Total Shares"] = status.shares
        rows["Threshold"] = status.threshold
    if (status.sealed and status.initialized) or status.nonce:
        rows["Unseal Progress"] = f"{status.progress}/{status.threshold}"
    if status.nonce:
        rows["Unseal Nonce"] = status.nonce
    if status.last_seal_reason:
        rows["Last Seal Reason"] = status.last_seal_reason
        rows["Last Seal Time"] = status.last_seal_time
    if status.seal_providers:
        rows["Seal Providers"] = "; ".join(health_text(provider) for provider in status.seal_providers)
    rows["Role"] = status.role
    rows["Leader"] = status.leader_id or "unknown"
    if status.quorum_contact_age > _CONTACT_LOST:
        rows["Quorum Contact"] = f"lost {format_duration(_whole_seconds(status.quorum_contact_age))} ago"
    if status.ready is not None:
        rows["Ready"] = status.ready
    if status.reason and not status.sealed:
        rows["Reason"] = status.reason
    rows.update(service_rows or {})
    modes = {"DR": status.replication_dr_mode, "performance": status.replication_performance_mode}
    if roles := [f"{kind} {mode}" for kind, mode in modes.items() if mode not in ("", "disabled")]:
        rows["Replication"] = ", ".join(roles)
    if status.differing_settings:
        rows["Differing Settings"] = ", ".join(status.differing_settings)
    rows["Cluster Name"] = status.cluster_name
    if status.cluster_id:
        rows["Cluster ID"] = status.cluster_id
    if status.import_state:
        rows["Import State"] = status.import_state
    if status.drill:
        rows["Drill"] = status.drill
    rows["Version"] = status.version
    text = pairs(rows)
    return f"{text}\n\n{status.next_step}" if status.next_step else text


def _whole_seconds(duration: timedelta) -> timedelta:
    return timedelta(seconds=int(duration.total_seconds()))
