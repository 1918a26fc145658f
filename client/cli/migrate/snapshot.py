"""`holdfast migrate vault-snapshot`: imports a snapshot of Vault or OpenBao."""

from __future__ import annotations

import importlib.util
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app
from holdfast.client.cli.migrate.acceptance import Acceptance, accepted_option
from holdfast.client.local_errors import LocalError
from holdfast.client.system.process import disable_core_dumps
from holdfast.proto.errors import HoldfastError

if TYPE_CHECKING:
    from holdfast.client.cli.progress import ProgressLine
    from holdfast.client.migration.snapshot.barrier import Barrier
    from holdfast.client.migration.snapshot.seals import Seal, SealConfig
    from holdfast.client.sync import Client

TIMEOUT_S = 120.0
"""How long the cluster may be unavailable, for example during a leader election."""

EXIT_NOT_VERIFIED = 5

_CONSUL_PATH = "holdfast.consul_path"


def key_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options `key_files` and `seal_config`, which `unlock` takes, and -consul-path, which it looks up."""
    key_files = click.option(
        "--unseal-key-file",
        "key_files",
        multiple=True,
        type=click.Path(path_type=Path),
        metavar="FILE",
        help="File with Vault's unseal keys: one per line, or the output of `vault operator init`. Can be repeated.",
    )
    seal_config = click.option(
        "--seal-config",
        type=click.Path(path_type=Path),
        metavar="FILE",
        help="For a Vault with auto-unseal: its configuration file, or a file with only the seal stanza.",
    )
    consul_path = click.option(
        "--consul-path",
        metavar="PATH",
        expose_value=False,
        callback=lambda context, _, path: context.meta.update({_CONSUL_PATH: path}),
        help="For Consul storage: the path in Vault's storage stanza. Default: that of the only Vault in the file.",
    )
    return key_files(seal_config(consul_path(command)))


@click.command("vault-snapshot", cls=Command, context_settings=SETTINGS)
@click.argument("file", type=click.Path(path_type=Path))
@key_options
@accepted_option
@click.option(
    "--dry-run", is_flag=True, help="Only check that the snapshot can be read. `migrate rehearse` predicts the import."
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
    from holdfast.client.cli.migrate import cutover, snapshot_output, sources
    from holdfast.client.cli.progress import ProgressLine
    from holdfast.client.migration.snapshot import importer

    line, acceptance, is_complete = ProgressLine(), Acceptance(accepted), True
    with ExitStack() as stack:
        stack.callback(line.end)
        stream = stack.enter_context(open_file(file))
        client = None if dry_run else stack.enter_context(connect(app))
        plugins = {} if client is None else importer.check_cluster(client)  # before several people enter their keys
        vault = stack.enter_context(cutover.connect_to_vault(app, "", line)) if verify else None
        barrier = stack.enter_context(unlock(app, stream, key_files, seal_config, line))
        consul = stack.enter_context(sources.connect_to_consul(app, barrier, line.print_message)) if verify else None
        report = importer.plan_import(barrier, line.print_message, plugins)
        if client is not None:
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
                result = cutover.run_verification(client, vault, barrier, 2 * concurrency, line, consul)
            except HoldfastError as error:
                line.end()
                app.caution(
                    f"the verification did not finish: {error.message}. Run `holdfast migrate verify -snapshot=FILE`."
                )
                is_complete = False
                code = EXIT_NOT_VERIFIED
            else:
                facts["verification"], text = cutover.describe_result(result, with_snapshot=True)
                texts.append(text)
                code = EXIT_NOT_VERIFIED if acceptance.select_differences(result.differences) else code
    fields, paragraphs = acceptance.describe()
    if not is_complete:  # an operator reads the last line, which must not suggest success
        paragraphs.append("The verification did not finish, so there may be further differences.")
    app.show(facts | fields, lambda: "\n\n".join((*texts, *paragraphs)))
    return code


def check_prerequisites(key_files: Sequence[Path], seal_config: Path | None) -> None:
    """Raise LocalError if the key options conflict, or if the packages that read a snapshot are missing."""
    if key_files and seal_config:
        raise LocalError("specify either -unseal-key-file or -seal-config.")
    if not all(map(importlib.util.find_spec, ("cryptography", "cramjam"))):
        raise LocalError(
            "reading a snapshot requires cryptography and cramjam: install Holdfast with the extra vault-snapshot."
        )


@contextmanager
def unlock(
    app: App,
    stream: IO[bytes],
    key_files: Sequence[Path],
    seal_config: Path | None,
    line: ProgressLine,
    vault_config: Path | None = None,
) -> Iterator[Barrier]:
    """Read a snapshot with the keys that the options specify, and name an untested source.

    Call `check_prerequisites` first.     vault_config: replaces a missing `seal_config` if the snapshot needs one.
    """
    from holdfast.client.cli.migrate.snapshot_keys import choose_seal
    from holdfast.client.migration.snapshot import importer
    from holdfast.client.migration.snapshot.layout import read_version
    from holdfast.client.migration.snapshot.records import Records

    # A core dump would write the source's keys to disk.
    disable_core_dumps()

    def get_seal(config: SealConfig) -> Seal:
        line.end()
        fallback = None if config.type == "shamir" else vault_config
        return choose_seal(app, config, key_files, seal_config or fallback)

    consul_path = click.get_current_context().meta.get(_CONSUL_PATH)
    with importer.open_snapshot(stream, get_seal, line.print_message, consul_path=consul_path) as barrier:
        version = read_version(Records.open(barrier))
        for warning in filter(None, (version.import_warning, version.rollback_warning)):
            line.end()
            app.caution(f"{warning}.")
        yield barrier


def open_file(file: Path) -> IO[bytes]:
    """Open a snapshot file, or raise LocalError."""
    try:
        return file.open("rb")
    except OSError as error:
        raise LocalError(f"cannot read {file}: {error.strerror}.") from None


def connect(app: App) -> Client:
    """Return a client that ignores Vault's variables, which usually still name the source."""
    timeout = {} if app.settings.get("timeout_s") else {"timeout_s": TIMEOUT_S}
    return app.without_vault_variables().quiet_client(**timeout)
