"""`holdfast operator raft autopilot`: member health and automatic membership changes."""

from __future__ import annotations

from datetime import timedelta

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.output.formats import pairs, table
from holdfast.client.durations import format_duration, parse_duration
from holdfast.client.operator_results import AutopilotConfiguration, AutopilotServer, AutopilotState

UNREACHED_S = 10.0
"""How long a member may go without ever responding to the leader before a hint is shown."""


@click.group(cls=Group, context_settings=SETTINGS)
def autopilot() -> None:
    """Show member health and configure autopilot.

    \b
    Example:
      holdfast operator raft autopilot state
    """


@autopilot.command(context_settings=SETTINGS)
@pass_app
def state(app: App) -> None:
    """Show the cluster's health, as seen by the leader.

    \b
    Example:
      holdfast operator raft autopilot state
    """
    if app.follows(Difference.OUTPUT):
        from holdfast.client.cli.vault import node

        node.show_autopilot_state(app)
        return
    with app.client() as client:
        cluster = client.raft.autopilot_state()
    app.show({"data": _state_value(cluster)}, lambda: _state_text(cluster))


@autopilot.command("get-config", context_settings=SETTINGS)
@pass_app
def get_config(app: App) -> None:
    """Show the autopilot configuration.

    \b
    Example:
      holdfast operator raft autopilot get-config
    """
    if app.follows(Difference.OUTPUT):
        from holdfast.client.cli.vault import node

        node.show_autopilot_config(app)
        return
    with app.client() as client:
        config = client.raft.autopilot_config()
    app.show({"data": _config_value(config)}, lambda: _config_text(config))


@autopilot.command("set-config", context_settings=SETTINGS)
@click.option("--cleanup-dead-servers", type=bool, help="Remove dead members automatically (initially false).")
@click.option(
    "--dead-server-last-contact-threshold",
    metavar="DURATION",
    help="Time without contact after which a member is dead (initially 24h; at least 1m).",
)
@click.option(
    "--min-quorum", type=int, help="Minimum number of voters that cleanup leaves; at least 3 to enable cleanup."
)
@click.option(
    "--server-stabilization-time",
    metavar="DURATION",
    help="Time a new member must be healthy before it becomes a voter (initially 10s).",
)
@click.option(
    "--last-contact-threshold",
    metavar="DURATION",
    help="Time without contact after which a member is unhealthy (initially 10s).",
)
@click.option(
    "--max-trailing-logs", type=int, help="Log entries a member may lag before it is unhealthy (initially 1000)."
)
@pass_app
def set_config(
    app: App,
    cleanup_dead_servers: bool | None,  # noqa: FBT001
    dead_server_last_contact_threshold: str | None,
    min_quorum: int | None,
    server_stabilization_time: str | None,
    last_contact_threshold: str | None,
    max_trailing_logs: int | None,
) -> None:
    """Change the autopilot configuration.

    Settings that you omit are unchanged.

    \b
    Example:
      holdfast operator raft autopilot set-config -cleanup-dead-servers=true -min-quorum=3
    """

    def optional_duration(text: str | None, name: str) -> timedelta | None:
        return None if text is None else parse_duration(text, field=name)

    if app.follows(Difference.REQUESTS):
        flags = click.get_current_context().params
        app.write(
            "sys/storage/raft/autopilot/configuration",
            {name: value for name, value in flags.items() if value is not None},
        )
        return
    with app.client() as client:
        config = client.raft.set_autopilot_config(
            cleanup_dead_servers=cleanup_dead_servers,
            dead_server_last_contact_threshold=optional_duration(
                dead_server_last_contact_threshold, "-dead-server-last-contact-threshold"
            ),
            min_quorum=min_quorum,
            server_stabilization_time=optional_duration(server_stabilization_time, "-server-stabilization-time"),
            last_contact_threshold=optional_duration(last_contact_threshold, "-last-contact-threshold"),
            max_trailing_logs=max_trailing_logs,
        )
    app.show({"data": _config_value(config)}, lambda: _config_text(config))


def _state_value(cluster: AutopilotState) -> dict[str, object]:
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


def _state_text(cluster: AutopilotState) -> str:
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


def _config_value(config: AutopilotConfiguration) -> dict[str, object]:
    return {
        "cleanup_dead_servers": config.cleanup_dead_servers,
        "dead_server_last_contact_threshold": format_duration(config.dead_server_last_contact_threshold),
        "last_contact_threshold": format_duration(config.last_contact_threshold),
        "max_trailing_logs": config.max_trailing_logs,
        "min_quorum": config.min_quorum,
        "server_stabilization_time": format_duration(config.server_stabilization_time),
    }


def _config_text(config: AutopilotConfiguration) -> str:
    return pairs({name.replace("_", " ").title(): value for name, value in _config_value(config).items()})
