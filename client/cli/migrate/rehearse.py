"""`holdfast migrate rehearse`: tries a migration on a throwaway node, and ends with a verdict."""

import os
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.server import find_holdfastd
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.migrate.acceptance import accepted_option
from holdfast.client.cli.migrate.snapshot_access import check_prerequisites, key_options, open_file, unlock
from holdfast.client.cli.migrate.termination import Terminated, raising_on_termination
from holdfast.client.local_errors import LocalError
from holdfast.client.migration.accepted import read_accepted

EXIT_NOT_READY = 3


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("snapshot", type=click.Path(path_type=Path))
@click.argument("audit_logs", nargs=-1, type=click.Path(path_type=Path), metavar="[AUDIT_LOG]...")
@click.option(
    "--config",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Vault's configuration file or folder. It is checked, and its TTLs and its auto-unseal seal are used.",
)
@click.option(
    "--plugin-directory",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    metavar="DIRECTORY",
    help="The directory with the plugins' files. They are checked against Vault's catalog, and are not run.",
)
@click.option(
    "--plugin",
    "plugins",
    multiple=True,
    metavar="TYPE/NAME=FILE",
    help="Register a file in -plugin-directory for a type that is built into Vault, such as secret/consul. Can be"
    " repeated.",
)
@key_options
@accepted_option
@click.option(
    "--report",
    "folder",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="FOLDER",
    help="Write report.html, report.json, report.txt and differences.txt to this folder, replacing earlier ones.",
)
@pass_app
def rehearse(
    app: App,
    snapshot: Path,
    audit_logs: Sequence[Path],
    config: Path | None,
    plugin_directory: Path | None,
    plugins: Sequence[str],
    key_files: Sequence[Path],
    seal_config: Path | None,
    accepted: Path | None,
    folder: Path | None,
) -> int:
    """Try a migration from Vault on a throwaway local node.

    SNAPSHOT is the output of `vault operator raft snapshot save`. The command asks for the keys once, imports the
    snapshot and verifies the result. It replays each AUDIT_LOG, and evaluates every policy template for every entity
    and the next renewal of every token. It uses each role and key that needs no other system. The report says for
    each application whether its requests were executed, only authorized or not covered, and has no secret values.

    It needs the server package, but neither a cluster nor Vault. It contacts nothing but Vault's auto-unseal key,
    opens no audit device, and removes the node when it ends.

    \b
    Exit codes:
      0  ready: there is no difference, or all are accepted
      1  a file, the keys or a flag is invalid, or the node cannot start
      2  the node failed
      3  not ready (see the report)

    \b
    Examples:
      holdfast migrate rehearse vault.snap
      holdfast migrate rehearse -config=vault.hcl -report=rehearsal vault.snap audit.log audit.log.1.gz
      holdfast migrate rehearse -accepted=accepted.txt -format=json vault.snap audit.log
    """
    holdfastd = find_holdfastd()
    check_prerequisites(key_files, seal_config)
    from holdfast.client.cli.migrate import rehearsal_output
    from holdfast.client.cli.output.progress import ProgressLine
    from holdfast.client.migration.rehearsal import run
    from holdfast.client.migration.rehearsal.node import throwaway_node
    from holdfast.client.migration.rehearsal.plugins import register_plugins
    from holdfast.client.migration.replay.files import check_files

    # Everything that can fail is tried before several people enter their keys.
    accepted_ids = read_accepted(accepted)
    check_files(audit_logs)
    if folder is not None:
        if accepted is not None and accepted.resolve() == (folder / rehearsal_output.DIFFERENCES_FILE).resolve():
            raise LocalError(f"the report would replace {accepted}: copy that file, and pass the copy as -accepted.")
        _create_folder(folder)
    line = ProgressLine()
    try:
        with raising_on_termination(), ExitStack() as stack:
            stack.callback(line.end)
            stream = stack.enter_context(open_file(snapshot))
            node = stack.enter_context(throwaway_node(holdfastd, config, plugin_directory))
            register_plugins(node.client, plugin_directory, plugins)
            barrier = stack.enter_context(unlock(app, stream, key_files, seal_config, line, vault_config=config))
            report = run.rehearse(barrier, node, audit_logs, accepted_ids, line.print_message)
    except Terminated as ended:
        return -int(ended.args[0])
    try:
        if folder is not None:
            rehearsal_output.write_files(report, folder)
    finally:
        app.show(rehearsal_output.as_json(report), lambda: rehearsal_output.as_text(report))
    return 0 if report.is_ready else EXIT_NOT_READY


def _create_folder(folder: Path) -> None:
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise LocalError(f"cannot create {folder}: {error.strerror}.", field="report") from None
    if not os.access(folder, os.W_OK | os.X_OK):
        raise LocalError(f"cannot write to {folder}: choose another folder.", field="report")
