"""The `operator raft` commands of `holdfast` that Vault has too."""

import sys
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App
from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.native import raft_output
from holdfast.client.cli.output.errors import Declined
from holdfast.client.cli.output.snapshots import snapshot_facts, snapshot_text
from holdfast.client.cluster_status import read_cluster_status
from holdfast.client.durations import parse_duration
from holdfast.client.snapshot_files import SnapshotInfo, inspect

if TYPE_CHECKING:
    from holdfast.client.snapshots import RestoredState


_AUTOPILOT_DURATIONS = ("dead_server_last_contact_threshold", "server_stabilization_time", "last_contact_threshold")
_ORIGINAL_MAY_RUN = (
    "Warning: the snapshot is from another cluster, {name}, which may still be running. Once it is unsealed, this"
    " cluster revokes leases and rotates passwords in the same external systems. Stop the original first, or restore"
    " with -drill."
)


class NativeRaft(Dialect):
    """Implements `RaftDialect`."""

    def show_peers(self) -> None:
        """Print the members."""
        with self.app.grpc_client() as client:
            membership = client.raft.list_peers()
        self.app.show(raft_output.peers_value(membership), lambda: raft_output.peers_text(membership))

    def remove_peer(self, node_id: str, *, force: bool) -> None:
        """Remove a member."""
        with self.app.grpc_client() as client:
            index = client.raft.remove_peer(node_id, force=force)
        self.app.show_data({"node_id": node_id, "index": index}, lambda: f"Removed {node_id} from the cluster.")

    def show_autopilot_state(self) -> None:
        """Print the health of the members."""
        with self.app.grpc_client() as client:
            cluster = client.raft.autopilot_state()
        self.app.show_data(raft_output.state_value(cluster), lambda: raft_output.state_text(cluster))

    def show_autopilot_config(self) -> None:
        """Print the autopilot configuration."""
        with self.app.grpc_client() as client:
            config = client.raft.autopilot_config()
        self.app.show_data(raft_output.config_value(config), lambda: raft_output.config_text(config))

    def set_autopilot_config(self, settings: Mapping[str, Any]) -> None:
        """Change the settings that are not None. Durations are as the user typed them."""
        arguments = dict(settings)
        for name in _AUTOPILOT_DURATIONS:
            if settings[name] is not None:
                arguments[name] = parse_duration(settings[name], field=f"-{name.replace('_', '-')}")
        with self.app.grpc_client() as client:
            config = client.raft.set_autopilot_config(**arguments)
        self.app.show_data(raft_output.config_value(config), lambda: raft_output.config_text(config))

    def save_snapshot(self, file: Path, *, force: bool) -> None:
        """Save a snapshot to a file, or to standard output for -."""
        meter = _Meter("Saving")
        if str(file) == "-":
            if sys.stdout.isatty():
                raise click.UsageError("A snapshot is binary. Redirect standard output, and omit -t with kubectl exec.")
            with self.app.grpc_client() as client:
                client.snapshots.stream(sys.stdout.buffer, progress=meter.show)
            meter.end()
            return
        with self.app.grpc_client() as client:
            saved = client.snapshots.save(file, replace=force, progress=meter.show)
        meter.end()
        facts = {"file": str(saved.path), "node_id": saved.node_id, **snapshot_facts(saved.info)}
        self.app.show_data(facts, lambda: f"Saved and verified {saved.path}.\n\n{snapshot_text(saved.info)}")

    def restore_snapshot(
        self, file: Path, *, force: bool, drill: bool, skip_safety_copy: bool, revive: bool, yes: bool
    ) -> None:
        """Replace the cluster's state with a snapshot."""
        info = inspect(file)
        meter = _Meter("Restoring")
        with self.app.grpc_client() as client:
            if not self.app.shows_requests:
                target = read_cluster_status(client)
                if force and not (drill or target.drill) and target.cluster_id != info.metadata.cluster_id:
                    click.echo(_ORIGINAL_MAY_RUN.format(name=info.metadata.cluster_name), err=True)
                if self.app.interactive and not yes:
                    _confirm(self.app, target.cluster_name, info, force=force, revive=revive)
            done = client.snapshots.restore(
                file, force=force, drill=drill, skip_safety_copy=skip_safety_copy, revive=revive, progress=meter.show
            )
        meter.end()
        for warning in done.warnings:
            self.app.caution(warning)
        self.app.show_data(asdict(done) | {"file": str(file)}, lambda: _outcome(done))


def _confirm(app: App, cluster_name: str, info: SnapshotInfo, *, force: bool, revive: bool) -> None:
    question = (
        f"The entire state of the cluster {cluster_name} will be replaced by the snapshot of"
        f" {info.metadata.cluster_name} taken at {info.metadata.created}. All writes since then are lost."
    )
    if revive:
        question += " People who were removed since then can log in, and revoked credentials work again."
    else:
        question += " Removals of people and revocations are kept if this cluster knows of them: -dry-run lists them."
    if force:
        question += " If the snapshot has different keys, every node is sealed and needs the snapshot's unseal keys."
    app.print_target()
    click.echo(f"{question}\nType the name of the cluster to continue: ", nl=False, err=True)
    if sys.stdin.readline().strip() != cluster_name:
        raise Declined("Nothing was done.")


def _outcome(done: RestoredState) -> str:
    lines = [f"Restored at Raft index {done.index}, on {', '.join(done.prepared)}."]
    if done.unprepared:
        lines.append(f"These nodes will restore automatically when they can: {', '.join(done.unprepared)}.")
    if done.kept_count:
        lines.append(f"Removals and revocations since the snapshot that stay in effect: {done.kept_count:,}.")
    if done.keys_replaced:
        lines.append("Every node is sealed. Unseal it with `holdfast operator unseal` and the snapshot's shares.")
    if done.drill:
        lines.append("The cluster is in a drill, and does not act as production: see `holdfast operator drill-state`.")
    else:
        lines.append(
            "External systems still have the credentials that were issued or rotated after the snapshot, and deleted"
            " users and policies are back: run `holdfast operator raft snapshot repair`."
        )
    if done.safety_copy:
        lines.append(done.safety_copy)
    return "\n".join(lines)


class _Meter:
    """A transfer progress line, shown only on a terminal."""

    def __init__(self, what: str) -> None:
        self._what = what
        self._shown = -1

    def show(self, done: int, expected: int) -> None:
        """Show that `done` of about `expected` bytes have been transferred."""
        percent = min(100, 100 * done // max(1, expected))
        if percent != self._shown and sys.stderr.isatty():
            self._shown = percent
            click.echo(f"\r{self._what}: {done / 2**20:.1f} MiB, {percent} %", nl=False, err=True)

    def end(self) -> None:
        """End the progress line."""
        if self._shown >= 0:
            click.echo("", err=True)
