"""`holdfast operator raft snapshot`: saves, inspects and restores snapshots."""

from __future__ import annotations

import sys
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.operator.restore_repair import repair
from holdfast.client.cli.operator.safety_copy import safety_copy, skip_option
from holdfast.client.cli.output.errors import Declined
from holdfast.client.cli.output.formats import pairs, table, timestamp
from holdfast.client.cluster_status import read_cluster_status
from holdfast.client.snapshot_files import SnapshotInfo, inspect

if TYPE_CHECKING:
    from holdfast.client.snapshots import RestoredState

_ORIGINAL_MAY_RUN = (
    "Warning: the snapshot is from another cluster, {name}, which may still be running. Once it is unsealed, this"
    " cluster revokes leases and rotates passwords in the same external systems. Stop the original first, or restore"
    " with -drill."
)


@click.group(cls=Group, context_settings=SETTINGS)
def snapshot() -> None:
    """Save, inspect and restore cluster snapshots.

    \b
    Examples:
      holdfast operator raft snapshot save holdfast.hfsnap
      holdfast operator raft snapshot inspect holdfast.hfsnap
      holdfast operator raft snapshot restore holdfast.hfsnap
    """


@snapshot.command(context_settings=SETTINGS)
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--force", is_flag=True, help="Overwrite the file if it exists.")
@pass_app
def save(app: App, file: Path, force: bool) -> None:  # noqa: FBT001
    """Save a snapshot to a file and verify it.

    The file is encrypted, and only a threshold of the current unseal keys can open it. Keep those keys, and store them
    separately from the file. If FILE is -, the snapshot goes to standard output; discard it if the command fails.

    \b
    Examples:
      holdfast operator raft snapshot save /backups/holdfast-$(date +%F).hfsnap
      holdfast operator raft snapshot save - > holdfast.hfsnap
    """
    if app.follows(Difference.SNAPSHOT_FILE):
        from holdfast.client.cli.vault import node

        node.save_snapshot(app, file)
        return
    meter = Meter("Saving")
    if str(file) == "-":
        if sys.stdout.isatty():
            raise click.UsageError("A snapshot is binary. Redirect standard output, and omit -t with kubectl exec.")
        with app.client() as client:
            client.snapshots.stream(sys.stdout.buffer, progress=meter.show)
        meter.end()
        return
    with app.client() as client:
        saved = client.snapshots.save(file, replace=force, progress=meter.show)
    meter.end()
    facts = {"file": str(saved.path), "node_id": saved.node_id, **_facts(saved.info)}
    app.show({"data": facts}, lambda: f"Saved and verified {saved.path}.\n\n{_text(saved.info)}")


@snapshot.command("list", context_settings=SETTINGS)
@pass_app
def list_(app: App) -> None:
    """List the scheduled snapshots saved by the leader.

    \b
    Example:
      holdfast operator raft snapshot list
    """
    with app.client() as client:
        listing = client.snapshots.list()
    rows = [[entry.name, entry.size, entry.created, entry.index] for entry in listing.snapshots]
    facts = [
        {"name": entry.name, "size": entry.size, "created": timestamp(entry.created), "index": entry.index}
        for entry in listing.snapshots
    ]
    app.show(
        {"data": {"target": listing.target, "snapshots": facts}},
        lambda: f"In {listing.target}:\n\n{table(['Name', 'Size', 'Created', 'Raft Index'], rows)}",
    )


@snapshot.command("inspect", context_settings=SETTINGS)
@click.argument("file", type=click.Path(path_type=Path))
@pass_app
def inspect_(app: App, file: Path) -> None:
    """Verify a snapshot file and show its metadata.

    Checks every byte of the file. Does not contact a cluster.

    \b
    Examples:
      holdfast operator raft snapshot inspect holdfast.hfsnap
      holdfast operator raft snapshot inspect -format=json holdfast.hfsnap
    """
    info = inspect(file)
    app.show({"data": {"file": str(file), **_facts(info)}}, lambda: _text(info))


@snapshot.command(context_settings=SETTINGS)
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--force", is_flag=True, help="Restore even if the snapshot's keys differ from the cluster's.")
@click.option("--drill", is_flag=True, help="Restore for a test: the cluster does not act as production.")
@skip_option
@yes_option
@pass_app
def restore(app: App, file: Path, *, force: bool, drill: bool, skip_safety_copy: bool, yes: bool) -> None:
    """Replace the cluster's state with a snapshot.

    Everything written since the snapshot is lost on every node: secrets, tokens, policies and mounts. Tokens revoked
    since then become valid again. A snapshot with different keys is rejected unless you pass -force; every node is then
    sealed and needs the snapshot's unseal keys.

    With -drill, the cluster serves requests but changes no external system, and contacts no other cluster, audit
    receiver or snapshot target. Use it whenever the cluster that saved the snapshot may still be running.

    \b
    Examples:
      holdfast operator raft snapshot restore holdfast.hfsnap
      holdfast operator raft snapshot restore -yes -force -drill production.hfsnap
      holdfast operator raft snapshot restore -yes -force other-cluster.hfsnap
    """
    if app.follows(Difference.REQUESTS):
        from holdfast.client.cli.vault import node

        node.restore_snapshot(app, file, force=force, drill=drill, skip_safety_copy=skip_safety_copy)
        return
    info = inspect(file)
    meter = Meter("Restoring")
    with app.client() as client:
        if not app.shows_requests:
            target = read_cluster_status(client)
            if force and not (drill or target.drill) and target.cluster_id != info.metadata.cluster_id:
                click.echo(_ORIGINAL_MAY_RUN.format(name=info.metadata.cluster_name), err=True)
            if app.interactive and not yes:
                _confirm(app, target.cluster_name, info, force=force)
        done = client.snapshots.restore(
            file, force=force, drill=drill, skip_safety_copy=skip_safety_copy, progress=meter.show
        )
    meter.end()
    app.show({"data": asdict(done) | {"file": str(file)}}, lambda: _outcome(done))


snapshot.add_command(repair)
snapshot.add_command(safety_copy)


def _confirm(app: App, cluster_name: str, info: SnapshotInfo, *, force: bool) -> None:
    question = (
        f"The entire state of the cluster {cluster_name} will be replaced by the snapshot of"
        f" {info.metadata.cluster_name} taken at {info.metadata.created}. All writes since then are lost, and"
        " tokens revoked since then become valid again."
    )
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
    if done.keys_replaced:
        lines.append("Every node is sealed. Unseal it with `holdfast operator unseal` and the snapshot's shares.")
    if done.drill:
        lines.append("The cluster is in a drill, and does not act as production: see `holdfast operator drill-state`.")
    else:
        lines.append(
            "External systems still have the credentials that were issued or rotated after the snapshot: run"
            " `holdfast operator raft snapshot repair`."
        )
    if done.safety_copy:
        lines.append(done.safety_copy)
    return "\n".join(lines)


class Meter:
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


def _facts(info: SnapshotInfo) -> dict[str, object]:
    meta = info.metadata
    return {
        "cluster_id": meta.cluster_id,
        "cluster_name": meta.cluster_name,
        "key_set": meta.key_set,
        "index": meta.index,
        "term": meta.term,
        "created": meta.created,
        "version": meta.version,
        "made_by": meta.node_id,
        "size": info.size,
        "content_bytes": meta.content_bytes,
        "records": dict(meta.records),
        "members": [asdict(member) for member in meta.members],
        "sha256": info.sha256,
        "content_sha256": meta.content_sha256,
        "verified": True,
    }


def _text(info: SnapshotInfo) -> str:
    meta = info.metadata
    return pairs(
        {
            "Cluster": f"{meta.cluster_name} ({meta.cluster_id})",
            "Key Set": meta.key_set,
            "Raft Index": meta.index,
            "Raft Term": meta.term,
            "Created": meta.created,
            "Version": meta.version,
            "Created By": meta.node_id,
            "Members": ", ".join(member.node_id for member in meta.members),
            "Size": f"{info.size} bytes",
            **{f"Records ({name})": count for name, count in sorted(meta.records.items())},
            "SHA-256": info.sha256,
            "Verified": "all hashes and counts match",
        }
    )
