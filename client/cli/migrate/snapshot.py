"""`holdfast migrate vault-snapshot`: imports a Raft snapshot of Vault or OpenBao."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import IO, TYPE_CHECKING

import click

from holdfast.client.cli.app import SETTINGS, App, Command, hidden, pass_app
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.migration.snapshot.seals import Seal, SealConfig

TIMEOUT_S = 120.0
"""How long the cluster may be unavailable, for example during a leader election."""

_KEY_INPUT_CHARS_MAX = 64 * 1024


@click.command("vault-snapshot", cls=Command, context_settings=SETTINGS)
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--unseal-key-file",
    "key_files",
    multiple=True,
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="File with unseal keys of the source, one per line. Can be repeated.",
)
@click.option("--dry-run", is_flag=True, help="Check the snapshot and show the report, without contacting a cluster.")
@click.option(
    "--concurrency",
    type=click.IntRange(1, 64),
    default=4,
    show_default=True,
    metavar="NUMBER",
    help="Number of concurrent requests.",
)
@pass_app
def vault_snapshot(app: App, file: Path, key_files: Sequence[Path], concurrency: int, *, dry_run: bool) -> int:
    """Import a Raft snapshot of Vault or OpenBao into a new cluster."""
    from holdfast.client.cli.migrate import snapshot_output
    from holdfast.client.cli.migrate.output import ProgressLine
    from holdfast.client.migration.snapshot.importer import open_snapshot, plan_import, run_import

    line = ProgressLine()

    def get_seal(config: SealConfig) -> Seal:
        line.end()
        return _get_seal(app, config, key_files)

    try:
        with _open(file) as stream, open_snapshot(stream, get_seal, line.print_message) as barrier:
            if dry_run:
                report = plan_import(barrier, line.print_message)
            else:
                own = {
                    name: value for name, value in app.environment.items() if not name.startswith(("VAULT_", "BAO_"))
                }
                timeout = {} if app.settings.get("timeout_s") else {"timeout_s": TIMEOUT_S}
                with replace(app, environment=own).quiet_client(**timeout) as client:
                    report = run_import(barrier, client, concurrency=concurrency, progress=line.print_message)
    finally:
        line.end()
    app.show(snapshot_output.as_json(report), lambda: snapshot_output.as_text(report))
    return snapshot_output.exit_code(report)


def _open(file: Path) -> IO[bytes]:
    try:
        return file.open("rb")
    except OSError as error:
        raise LocalError(f"cannot read {file}: {error.strerror}.") from None


def _get_seal(app: App, config: SealConfig, key_files: Sequence[Path]) -> Seal:
    from holdfast.client.migration.snapshot.seals import ShamirSeal, parse_share

    shares = []
    for file in key_files:
        with _open(file) as stream:
            lines = stream.read(_KEY_INPUT_CHARS_MAX).decode(errors="replace").split()
        shares += [parse_share(text, f"key {number} in {file}") for number, text in enumerate(lines, 1)]
    if not key_files and app.interactive:
        for number in range(1, config.threshold + 1):
            text = hidden(f"Unseal key {number} of {config.threshold} (will be hidden): ")
            shares.append(parse_share(text, f"key {number}"))
    elif not key_files:
        lines = sys.stdin.read(_KEY_INPUT_CHARS_MAX).split()
        shares += [parse_share(text, f"key {number} on standard input") for number, text in enumerate(lines, 1)]
    return ShamirSeal(shares, config.threshold)
