"""The requests and the output of Vault's `operator raft` and `operator members`."""

import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.output.formats import Format
from holdfast.client.cli.vault.client import Request
from holdfast.client.cli.vault.output import columns, key_values, show, show_secret
from holdfast.client.local_errors import LocalError
from holdfast.common.file_kinds import exists, is_directory, is_file

if TYPE_CHECKING:
    from holdfast.client.cli.app import App


_SNAPSHOT = "sys/storage/raft/snapshot"
_AUTOPILOT = "sys/storage/raft/autopilot"
_STATE_DEFAULTS = {"non_voters": None, "redundancy_zones": None, "upgrade": None, "optimistic_failure_tolerance": 0}


class VaultRaft(Dialect):
    """Implements `RaftDialect`."""

    def show_peers(self) -> None:
        """Print the members."""
        if self.app.command == "operator members":
            _show_members(self.app)
            return
        response = self.app.vault_client().read("sys/storage/raft/configuration")
        if self.app.format is not Format.TABLE:
            show_secret(self.app, response)
            return
        rows = [
            [server["node_id"], server["address"], "leader" if server["leader"] else "follower", server["voter"]]
            for server in (response.data or {})["config"]["servers"]
        ]
        click.echo(columns(["Node", "Address", "State", "Voter"], rows))

    def remove_peer(self, node_id: str, *, force: bool) -> None:
        """Remove a member."""
        self.app.write("sys/storage/raft/remove-peer", {"server_id": node_id} | ({"force": True} if force else {}))
        click.echo("Peer removed successfully!")

    def show_autopilot_state(self) -> None:
        """Print the health of the members."""
        state = self.app.read(f"{_AUTOPILOT}/state")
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
        show(self.app, value, lambda: "\n".join(lines))

    def show_autopilot_config(self) -> None:
        """Print the autopilot configuration."""
        config = self.app.read(f"{_AUTOPILOT}/configuration")
        show(
            self.app,
            config,
            lambda: key_values((name.replace("_", " ").title(), value) for name, value in config.items()),
        )

    def set_autopilot_config(self, settings: Mapping[str, Any]) -> None:
        """Change the settings that are neither None nor empty. Durations are as the user typed them."""
        given = {name: value for name, value in settings.items() if value not in (None, "")}
        self.app.write(f"{_AUTOPILOT}/configuration", given)

    def save_snapshot(self, file: Path, *, force: bool) -> None:  # noqa: ARG002
        """Save a snapshot. A complete and verified one replaces an existing file (`Difference.SNAPSHOT_FILE`)."""
        from holdfast.client.snapshot_files import inspect, new_file

        download = partial(self.app.vault_client(wrap_ttl_s=0).download, Request("read", _SNAPSHOT))
        if str(file) in ("-", "/dev/stdout"):
            download(sys.stdout.buffer.write)
            return
        if exists(file) and not (is_file(file) or is_directory(file)):  # a pipe or a device must not be replaced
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

    def restore_snapshot(
        self,
        file: Path,
        *,
        force: bool,
        drill: bool,
        skip_safety_copy: bool,
        revive: bool,
        yes: bool,  # noqa: ARG002
    ) -> None:
        """Upload a snapshot, without a confirmation."""
        options = {"drill": drill, "skip_safety_copy": skip_safety_copy, "revive": revive}  # Holdfast's own
        query = {name: True for name, is_set in options.items() if is_set}
        try:
            opened = file.open("rb")
        except OSError as problem:
            raise LocalError(f"cannot read {file}: {problem.strerror}.", field="file") from None
        with opened:
            response = self.app.vault_client(wrap_ttl_s=0).send(
                Request("write", f"{_SNAPSHOT}-force" if force else _SNAPSHOT, query, opened)
            )
        for warning in response.warnings:
            self.app.caution(warning)


def _show_members(app: App) -> None:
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


def _with_go_names(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Rename fields such as `last_term` to `LastTerm`."""
    return {"ID" if name == "id" else name.title().replace("_", ""): value for name, value in fields.items()}
