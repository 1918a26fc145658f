"""The requests and the output of Vault's `status`, and of its `operator` commands that need no key holder."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.commands.status import LEADER_FIELDS
from holdfast.client.cli.output.formats import Format
from holdfast.client.cli.vault.client import Request
from holdfast.client.cli.vault.output import Rows, columns, key_values, show, show_secret
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import Sealed, Uninitialized

if TYPE_CHECKING:
    from holdfast.client.cli.app import App

_SNAPSHOT = "sys/storage/raft/snapshot"
_AUTOPILOT = "sys/storage/raft/autopilot"
_STATE_DEFAULTS = {"non_voters": None, "redundancy_zones": None, "upgrade": None, "optimistic_failure_tolerance": 0}
_ENVELOPE = (
    "request_id",
    "lease_id",
    "renewable",
    "lease_duration",
    "data",
    "wrap_info",
    "warnings",
    "auth",
    "mount_type",
)


def send(app: App, request: Request) -> dict[str, Any]:
    """Send a request to a path whose fields are at the top level of its response, and return them."""
    response = app.vault_client(wrap_ttl_s=0).send(request)
    for warning in response.warnings:
        app.caution(warning)
    return {name: value for name, value in response.body.items() if name not in _ENVELOPE}


def read_seal_status(app: App) -> dict[str, Any]:
    """Return the node's seal status."""
    return send(app, Request("read", "sys/seal-status"))


def unseal(app: App, parameters: Mapping[str, Any]) -> None:
    """Submit an unseal key or reset the progress, and print the status."""
    show_status(app, send(app, Request("write", "sys/unseal", parameters)))


def show_status(app: App, status: Mapping[str, Any]) -> None:
    """Print a seal status, with what the node knows about the leader."""
    try:
        leader = {} if status["sealed"] else send(app, Request("read", "sys/leader"))
    except (Sealed, Uninitialized):
        leader = {}
    known = {name: leader[name] for name in LEADER_FIELDS if leader.get(name)}
    facts = {**status, "ha_enabled": True, "active_time": "0001-01-01T00:00:00Z", **known}
    show(app, facts, lambda: key_values(_status_rows(facts)))


def _status_rows(facts: Mapping[str, Any]) -> Rows:
    rows: Rows = [("Seal Type", facts["type"])]
    if facts.get("recovery_seal"):
        rows.append(("Recovery Seal Type", facts.get("recovery_seal_type", "shamir")))
    rows += [
        ("Initialized", facts["initialized"]),
        ("Sealed", facts["sealed"]),
        ("Total Recovery Shares" if facts.get("recovery_seal") else "Total Shares", facts["n"]),
        ("Threshold", facts["t"]),
    ]
    if facts["sealed"]:
        rows += [("Unseal Progress", f"{facts['progress']}/{facts['t']}"), ("Unseal Nonce", facts["nonce"])]
    rows += [
        ("Version", facts["version"]),
        ("Build Date", facts.get("build_date", "")),
        ("Storage Type", facts.get("storage_type", "")),
    ]
    if facts.get("cluster_name") and facts.get("cluster_id"):
        rows += [("Cluster Name", facts["cluster_name"]), ("Cluster ID", facts["cluster_id"])]
    rows += [("Removed From Cluster", facts.get("removed_from_cluster", False)), ("HA Enabled", True)]
    if facts["sealed"]:
        return rows
    rows.append(("HA Cluster", facts.get("leader_cluster_address", "")))
    if facts.get("is_self"):
        rows += [("HA Mode", "active"), ("Active Since", facts["active_time"])]
    else:
        rows += [("HA Mode", "standby"), ("Active Node Address", facts.get("leader_address", "<none>"))]
    return [
        *rows,
        ("Raft Committed Index", facts.get("raft_committed_index", 0)),
        ("Raft Applied Index", facts.get("raft_applied_index", 0)),
    ]


def show_key_status(app: App, heading: str = "") -> None:
    """Print the status of the encryption key. `heading` precedes the table."""
    status = app.read("sys/key-status")
    installed = datetime.fromisoformat(status["install_time"]) if status.get("install_time") else None
    rows: Rows = [
        ("Key Term", status["term"]),
        ("Install Time", installed.strftime("%d %b %y %H:%M UTC") if installed else ""),
        ("Encryption Count", status["encryptions"]),
    ]
    show(app, status, lambda: heading + key_values(rows).split("\n", 2)[2])


def show_members(app: App) -> None:
    """Print the output of `operator members`."""
    nodes = app.read("sys/ha-status")["nodes"]
    fields = {
        "Host Name": "hostname",
        "API Address": "api_address",
        "Cluster Address": "cluster_address",
        "Active Node": "active_node",
        "Version": "version",
        "Upgrade Version": "upgrade_version",
        "Redundancy Zone": "redundancy_zone",
        "Last Echo": "last_echo",
    }
    rows = [["" if node.get(name) is None else node[name] for name in fields.values()] for node in nodes]
    show(app, {"Nodes": nodes}, lambda: columns(list(fields), rows))


def show_peers(app: App) -> None:
    """Print the output of `operator raft list-peers`."""
    response = app.vault_client().read("sys/storage/raft/configuration")
    if app.format is not Format.TABLE:
        show_secret(app, response)
        return
    rows = [
        [server["node_id"], server["address"], "leader" if server["leader"] else "follower", server["voter"]]
        for server in (response.data or {})["config"]["servers"]
    ]
    click.echo(columns(["Node", "Address", "State", "Voter"], rows))


def show_autopilot_config(app: App) -> None:
    """Print the output of `operator raft autopilot get-config`."""
    config = app.read(f"{_AUTOPILOT}/configuration")
    show(app, config, lambda: key_values((name.replace("_", " ").title(), value) for name, value in config.items()))


def show_autopilot_state(app: App) -> None:
    """Print the output of `operator raft autopilot state`."""
    state = app.read(f"{_AUTOPILOT}/state")
    lines = [
        f"Healthy:                         {str(state['healthy']).lower()}",
        f"Failure Tolerance:               {state['failure_tolerance']}",
        f"Leader:                          {state['leader']}",
        "Voters:",
        *(f"   {voter}" for voter in state["voters"]),
        "Servers:",
    ]
    names = "name address status node_status healthy last_contact last_term last_index version node_type"
    for node_id, server in sorted(state["servers"].items()):
        lines.append(f"   {node_id}")
        for name in names.split():
            value = server.get(name, "")
            label = f"{name.replace('_', ' ').title()}:"
            lines.append(f"      {label:<19}{str(value).lower() if isinstance(value, bool) else value}")
    servers = {node_id: _with_go_names(server) for node_id, server in state["servers"].items()}
    value = _with_go_names({**_STATE_DEFAULTS, **state, "servers": servers})
    show(app, value, lambda: "\n".join(lines))


def _with_go_names(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Rename fields such as `last_term` to `LastTerm`."""
    return {"ID" if name == "id" else name.title().replace("_", ""): value for name, value in fields.items()}


def save_snapshot(app: App, file: Path) -> None:
    """Save a snapshot. An existing file is replaced only by a complete and verified one."""
    from holdfast.client.snapshot_files import inspect, new_file

    download = partial(app.vault_client(wrap_ttl_s=0).download, Request("read", _SNAPSHOT))
    if str(file) in ("-", "/dev/stdout"):
        download(sys.stdout.buffer.write)
        return
    if file.exists() and not (file.is_file() or file.is_dir()):  # a pipe or a device must not be replaced
        try:
            with file.open("wb") as stream:
                download(stream.write)
        except OSError as problem:
            raise LocalError(f"cannot write {file}: {problem.strerror}.", field="file") from None
        return
    with new_file(file.resolve(), replace=True) as new:
        download(new.file.write)
        new.sync()
        inspect(new.temporary)
        new.keep()


def restore_snapshot(app: App, file: Path, *, force: bool, **options: bool) -> None:
    """Upload a snapshot. `options` are Holdfast's own query parameters."""
    query = {name: True for name, is_set in options.items() if is_set}
    try:
        opened = file.open("rb")
    except OSError as problem:
        raise LocalError(f"cannot read {file}: {problem.strerror}.", field="file") from None
    with opened:
        app.vault_client(wrap_ttl_s=0).send(
            Request("write", f"{_SNAPSHOT}-force" if force else _SNAPSHOT, query, opened)
        )
