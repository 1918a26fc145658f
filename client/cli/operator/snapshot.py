"""`holdfast operator raft snapshot`: saves, inspects and restores snapshots."""

from pathlib import Path

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.dialects.raft import raft_dialect
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.operator.restore_repair import repair
from holdfast.client.cli.operator.safety_copy import safety_copy, skip_option
from holdfast.client.cli.output.formats import Format, table, timestamp
from holdfast.client.cli.output.snapshots import snapshot_facts, snapshot_text
from holdfast.client.snapshot_files import inspect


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
    raft_dialect(app).save_snapshot(file, force=force)


@snapshot.command("list", context_settings=SETTINGS)
@pass_app
def list_(app: App) -> None:
    """List the scheduled snapshots saved by the leader.

    \b
    Example:
      holdfast operator raft snapshot list
    """
    with app.grpc_client() as client:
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
    app.show_data({"file": str(file), **snapshot_facts(info)}, lambda: snapshot_text(info))


@snapshot.command(context_settings=SETTINGS)
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--force", is_flag=True, help="Restore even if the snapshot's keys differ from the cluster's.")
@click.option("--drill", is_flag=True, help="Restore for a test: the cluster does not act as production.")
@click.option("--revive", is_flag=True, help="Also undo the removals of people and the revocations since the snapshot.")
@click.option("--dry-run", is_flag=True, help="List the removals and revocations since the snapshot. Change nothing.")
@skip_option
@yes_option
@pass_app
def restore(
    app: App, file: Path, *, force: bool, drill: bool, revive: bool, dry_run: bool, skip_safety_copy: bool, yes: bool
) -> None:
    """Replace the cluster's state with a snapshot.

    Everything written since the snapshot is lost on every node: secrets, tokens, policies and mounts. People who were
    removed since then stay removed, and revoked credentials stay revoked, unless you pass -revive. A new cluster cannot
    know of them. A snapshot with different keys is rejected unless you pass -force; every node is then sealed and needs
    the snapshot's unseal keys.

    With -drill, the cluster serves requests but changes no external system, and contacts no other cluster, audit
    receiver or snapshot target. Use it whenever the cluster that saved the snapshot may still be running.

    \b
    Examples:
      holdfast operator raft snapshot restore holdfast.hfsnap
      holdfast operator raft snapshot restore -dry-run holdfast.hfsnap
      holdfast operator raft snapshot restore -yes -force -drill production.hfsnap
      holdfast operator raft snapshot restore -yes -force other-cluster.hfsnap
    """
    if dry_run:
        _preview(app, file, revive=revive)
        return
    raft_dialect(app).restore_snapshot(
        file, force=force, drill=drill, skip_safety_copy=skip_safety_copy, revive=revive, yes=yes
    )


def _preview(app: App, file: Path, *, revive: bool) -> None:
    with app.grpc_client() as client:
        response = client.logical.write("sys/storage/raft/snapshot-preview", {"snapshot": client.snapshots.load(file)})
    preview = response.data or {}
    if app.format is not Format.TABLE:  # the client has printed them otherwise
        for warning in response.warnings:
            app.caution(warning)
    # A person's name may come from a claim, so it must stay on its line.
    rows = [[one["path"], one["kind"], " ".join(one["detail"].split())] for one in preview["kept"]]
    outcome = "-revive would undo" if revive else "the restore would keep"
    lines = [f"Removals and revocations since the snapshot that {outcome}: {preview['kept_count']:,}."]
    if rows:
        lines += ["", table(("Path", "Kind", "Details"), rows)]
    if len(rows) < preview["kept_count"]:
        lines.append(f"Only the first {len(rows):,} are listed.")
    app.show_data(preview, lambda: "\n".join(lines))


snapshot.add_command(repair)
snapshot.add_command(safety_copy)
