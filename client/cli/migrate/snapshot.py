"""`holdfast migrate vault-snapshot`: imports a snapshot of Vault or OpenBao."""

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.migrate import verification
from holdfast.client.cli.migrate.acceptance import Acceptance, accepted_option
from holdfast.client.cli.migrate.snapshot_access import check_prerequisites, connect, key_options, open_file, unlock
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import HoldfastError

EXIT_NOT_VERIFIED = 5


@click.command("vault-snapshot", cls=Command, context_settings=SETTINGS)
@click.argument("file", type=click.Path(path_type=Path))
@key_options
@accepted_option
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only read the snapshot, and name the objects whose effect changes. `migrate rehearse` predicts the import.",
)
@click.option("--verify", is_flag=True, help="Then do what `migrate verify -snapshot` does, with Vault at VAULT_ADDR.")
@click.option(
    "--concurrency",
    type=click.IntRange(1, 64),
    default=4,
    show_default=True,
    metavar="NUMBER",
    help="Number of concurrent requests.",
)
@pass_app
def vault_snapshot(
    app: App,
    file: Path,
    key_files: Sequence[Path],
    seal_config: Path | None,
    accepted: Path | None,
    concurrency: int,
    *,
    dry_run: bool,
    verify: bool,
) -> int:
    """Import a snapshot of Vault or OpenBao into a new cluster.

    FILE is the output of `vault operator raft snapshot save`, `consul snapshot save` or `consul kv export`. The import
    includes what Vault's API does not return: keys, CAs, tokens, leases and password hashes. It needs an empty cluster
    and its root token. HOLDFAST_* variables and the global options select the cluster; VAULT_* variables do not.
    With Consul storage, -verify also needs CONSUL_HTTP_ADDR.

    The command prompts for Vault's unseal keys, in base64 or hexadecimal. Without a terminal, it reads them from
    standard input. The whole file is verified before anything is sent, and no plaintext is written to disk.

    The cluster serves no requests until the import is complete. If the import is interrupted, run the same command
    again. Afterwards, the cluster changes nothing in external systems until you activate it.

    \b
    Exit codes:
      0  everything was imported, apart from what -accepted lists
      1  the file, the keys or a flag is invalid; nothing was changed
      2  the cluster rejected the import or became unavailable
      3  the import finished without some objects (see the report)
      4  like 3, and objects were left out or disabled to preserve a restriction
      5  the import finished, but -verify found a difference or could not finish

    \b
    Examples:
      holdfast migrate vault-snapshot vault.snap
      holdfast migrate vault-snapshot -verify -accepted=accepted.txt vault.snap
      holdfast migrate vault-snapshot -seal-config=/etc/vault.d/vault.hcl vault.snap
    """
    if dry_run and verify:
        raise LocalError("specify either -dry-run or -verify.")
    check_prerequisites(key_files, seal_config)
    from holdfast.client.cli.migrate import snapshot_output, sources
    from holdfast.client.cli.output.progress import ProgressLine
    from holdfast.client.migration.snapshot import importer

    line, acceptance, is_complete = ProgressLine(), Acceptance(accepted), True
    with ExitStack() as stack:
        stack.callback(line.end)
        stream = stack.enter_context(open_file(file))
        client = None if dry_run else stack.enter_context(connect(app))
        plugins = {} if client is None else importer.check_cluster(client)  # before several people enter their keys
        vault = stack.enter_context(verification.connect_to_vault(app, "", line)) if verify else None
        barrier = stack.enter_context(unlock(app, stream, key_files, seal_config, line))
        consul = stack.enter_context(sources.connect_to_consul(app, barrier, line.print_message)) if verify else None
        if client is None:
            report = importer.dry_run_import(barrier, line.print_message)
        else:
            report = importer.plan_import(barrier, line.print_message, plugins)
            importer.begin_import(client, barrier)
            try:
                report = importer.run_import(client, barrier, report, concurrency, line.print_message)
            except BaseException:
                line.end()
                app.caution("the import is incomplete, and the cluster serves no requests. Run the same command again.")
                raise
        facts, texts = snapshot_output.as_json(report), [snapshot_output.as_text(report)]
        code = snapshot_output.exit_code(replace(report, findings=acceptance.select_findings(report.findings)))
        if client is not None and vault is not None:
            try:
                result = verification.run_verification(client, vault, barrier, 2 * concurrency, line, consul)
            except HoldfastError as error:
                line.end()
                app.caution(
                    f"the verification did not finish: {error.message}. Run `holdfast migrate verify -snapshot=FILE`."
                )
                is_complete = False
                code = EXIT_NOT_VERIFIED
            else:
                facts["verification"], text = verification.describe_result(result, with_snapshot=True)
                texts.append(text)
                code = EXIT_NOT_VERIFIED if acceptance.select_differences(result.differences) else code
    fields, paragraphs = acceptance.describe()
    if not is_complete:  # an operator reads the last line, which must not suggest success
        paragraphs.append("The verification did not finish, so there may be further differences.")
    app.show(facts | fields, lambda: "\n\n".join((*texts, *paragraphs)))
    return code
