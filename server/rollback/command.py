"""`holdfastd rollback`, which `holdfast migrate rollback` runs: only the server can read a snapshot's records."""

import json
import os
import re
import sys
from collections.abc import Awaitable, Sequence
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from holdfast.common.text_files import decode_text
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument

if TYPE_CHECKING:
    from holdfast.server.rollback.report import Report
    from holdfast.server.rollback.runner import Rollback
    from holdfast.server.rollback.snapshot import Snapshot
    from holdfast.server.rollback.vault import Vault
    from holdfast.server.snapshots.loaded import LoadedFile

_PATH = click.Path(path_type=Path)
_EXIT_INCOMPLETE = 2


@click.command(hidden=True)
@click.argument("file", type=_PATH)
@click.option("--target", default="", help="Address of Vault's active node.")
@click.option("--empty", is_flag=True, help="The target is a new Vault.")
@click.option("--unseal-key-file", multiple=True, type=_PATH, help="File with Holdfast's key shares.")
@click.option("--seal-config", type=_PATH, help="A node's configuration, for its seal providers.")
@click.option("--vault-backup", type=_PATH, help="The backup of Vault: an existing one, or where to save one.")
@click.option("--dry-run", is_flag=True, help="Show what would change.")
@click.option("--offline", is_flag=True, help="List the credentials that would be lost, without contacting Vault.")
@click.option("--recovery-mode", is_flag=True, help="Store Holdfast's renewals in a Vault in recovery mode.")
@click.option("--accept-findings", is_flag=True, help="Proceed although the preview has withheld or failed objects.")
@click.option("--accept", multiple=True, help="A case that the preview names.")
@click.option("--ignore-network-rules", is_flag=True, help="Do not disable what network rules govern.")
@click.option("--format", "style", type=click.Choice(["table", "json"]), default="table", help="The output format.")
def rollback(file: Path, target: str, style: str, **flags: Any) -> int:
    """Bring a Vault up to date from a Holdfast snapshot. See `holdfast migrate rollback -help`."""
    import asyncio

    from holdfast.cluster.seal.providers.process_hardening import guard_memory
    from holdfast.server.rollback.dialog import run_dialog

    guard_memory()
    if flags["vault_backup"] and flags["vault_backup"].resolve() == file.resolve():
        raise InvalidArgument("-vault-backup names Holdfast's snapshot: specify a file for the backup of Vault")
    if flags["offline"] or flags["recovery_mode"]:
        report = asyncio.run(_prepare(file, target, flags))
        _show(report, style)
        return report.exit_code
    has_typed_keys = sys.stdin.isatty() and not (flags["unseal_key_file"] or flags["seal_config"])
    is_interactive = has_typed_keys and style == "table" and not flags["dry_run"]
    with (
        closing(_connect(target)) as vault,
        asyncio.Runner() as runner,
        closing(runner.run(_open_snapshot(file, vault, flags))) as snapshot,
    ):
        if is_interactive:
            return run_dialog(lambda: runner.run(_run(file, snapshot, vault, flags)), flags)
        report = runner.run(_run(file, snapshot, vault, flags))
    _show(report, style)
    if report.dry_run and not flags["dry_run"] and not report.already_complete:
        flag = "-accept for each case that you do not correct, and " if report.unaccepted else ""
        raise FailedPrecondition(f"nothing was changed: review the findings above, then pass {flag}-accept-findings")
    return report.exit_code


@click.command("rollback-forecast", hidden=True)
@click.argument("file", type=_PATH)
def rollback_forecast(file: Path) -> None:
    """Plan a rollback for `holdfast migrate preflight`. The unseal key is on standard input."""
    import asyncio

    from holdfast.cluster.seal.providers.process_hardening import guard_memory
    from holdfast.server.rollback.forecast import forecast

    guard_memory()
    with closing(_connect("")) as vault:
        _show(asyncio.run(forecast(file, _read_shares((), 1), vault)), "json")


def _show(report: Report, style: str) -> None:
    click.echo(json.dumps(report.as_json(), indent=2) if style == "json" else report.as_text())


async def _prepare(path: Path, target: str, flags: dict[str, Any]) -> Report:
    """Run one of the two steps that precede Vault's normal start."""
    from holdfast.server.rollback.backup import Backup
    from holdfast.server.rollback.offline import begin_run, list_losses
    from holdfast.server.rollback.recovery import store_renewals
    from holdfast.server.rollback.vault import Vault

    if flags["recovery_mode"] and (flags["offline"] or flags["empty"]):
        raise InvalidArgument("-recovery-mode writes to the original Vault: omit -offline and -empty")
    if flags["recovery_mode"] and not (flags["vault_backup"] or flags["dry_run"]):
        raise InvalidArgument("-recovery-mode needs -vault-backup, with an existing backup of Vault")
    with (
        closing(Vault("", "", None) if flags["offline"] else _connect(target)) as vault,
        closing(await _open_snapshot(path, vault, flags)) as snapshot,
    ):
        backup = Backup(vault, flags["vault_backup"] or Path(os.devnull))
        dry_run = flags["dry_run"] or flags["offline"]
        run = await begin_run(snapshot, vault, backup, dry_run=dry_run, is_empty=flags["empty"])
        if flags["offline"]:
            return await list_losses(run, ignore_network_rules=flags["ignore_network_rules"])
        return await _write(store_renewals(run), refusals=(FailedPrecondition,))


async def _open_snapshot(path: Path, vault: Vault, flags: dict[str, Any]) -> Snapshot:
    from holdfast.cluster.runtime import Runtime
    from holdfast.server.rollback.recovery import check_recovery_access
    from holdfast.server.rollback.snapshot import Snapshot
    from holdfast.server.rollback.target import check_access
    from holdfast.server.snapshots.loaded import LoadedFile

    try:
        file = LoadedFile.load(path)
    except OSError as error:
        raise InvalidArgument(f"cannot read {path}: {error.strerror}") from None
    if flags["recovery_mode"]:
        await check_recovery_access(vault)
    elif not flags["offline"]:
        await check_access(vault)  # before several people enter their keys
        version = await vault.version()
        if warning := version.rollback_warning if version.number else "Vault hides its version, which may be untested":
            click.echo(f"Warning: {warning}.", err=True)
    return Snapshot(file, await _root_key(file, flags["unseal_key_file"], flags["seal_config"]), Runtime())


async def _run(path: Path, snapshot: Snapshot, vault: Vault, flags: dict[str, Any]) -> Report:
    from holdfast.server.rollback.backup import Backup, default_file
    from holdfast.server.rollback.runner import Rollback
    from holdfast.server.rollback.target import verify_target
    from holdfast.server.rollback.vault import Rejected

    try:
        target = await verify_target(snapshot, vault, is_empty=flags["empty"])
        backup = Backup(vault, flags["vault_backup"] or await default_file(path, snapshot, vault))
        plan = Rollback(
            snapshot, vault, target, backup, flags["ignore_network_rules"], _show_progress, frozenset(flags["accept"])
        )
        return await _carry_out(plan, dry_run=flags["dry_run"], accept_findings=flags["accept_findings"])
    except Rejected as error:
        raise FailedPrecondition(f"cannot compare the target with the snapshot: {error}") from None


async def _carry_out(plan: Rollback, *, dry_run: bool, accept_findings: bool) -> Report:
    from holdfast.server.rollback.report import Report

    if plan.target.is_complete and not dry_run:
        return Report(dry_run=True, snapshot_time=plan.snapshot.metadata.created, already_complete=True)
    preview = await plan.preview()
    if dry_run or preview.unaccepted or (preview.needs_review and not accept_findings):
        return preview
    if preview.backup:
        await plan.backup.save()
    return await _write(plan.apply())


async def _write(step: Awaitable[Report], refusals: tuple[type[Exception], ...] = ()) -> Report:
    """Run a step that changes Vault. refusals: the errors that it raises only before its first write."""
    import asyncio

    from holdfast.server.rollback.vault import Rejected

    try:
        return await step
    except refusals:
        raise
    except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - exit code 1 means that nothing changed
        is_expected = isinstance(error, HoldfastError | Rejected | asyncio.CancelledError)
        cause = (str(error) or "interrupted") if is_expected else f"unexpected {type(error).__name__}"  # without values
        click.echo(f"holdfastd: {cause}. The rollback is incomplete: run the same command again.", err=True)
        raise click.exceptions.Exit(_EXIT_INCOMPLETE) from None


def _show_progress(text: str) -> None:
    if sys.stderr.isatty():
        click.echo(text, err=True)


def _variable(name: str) -> str:
    return (os.environ.get(f"VAULT_{name}") or os.environ.get(f"BAO_{name}") or "").strip()


def _connect(address: str) -> Vault:
    from holdfast.common.tls import client_context
    from holdfast.server.rollback.vault import Vault

    address, token = address or _variable("ADDR"), _variable("TOKEN")
    if not re.fullmatch(r"https?://[^/@\s]+/?", address):
        raise InvalidArgument("specify the target with -target=https://vault.example:8200 or VAULT_ADDR")
    if not re.fullmatch(r"[!-~]+", token):
        raise InvalidArgument("set VAULT_TOKEN to a root token of the target")
    try:
        tls = client_context(cafile=_variable("CACERT") or None)
        if certificate := _variable("CLIENT_CERT"):
            tls.load_cert_chain(certificate, _variable("CLIENT_KEY") or None)
    except OSError:
        raise InvalidArgument("cannot read VAULT_CACERT, VAULT_CLIENT_CERT or VAULT_CLIENT_KEY as PEM") from None
    return Vault(address, token, tls)


async def _root_key(file: LoadedFile, key_files: Sequence[Path], seal_config: Path | None) -> bytes:
    from holdfast.cluster.seal.records import decode_config
    from holdfast.server.config_file import load
    from holdfast.server.rollback.snapshot import root_key_from_providers, root_key_from_shares

    if seal_config is not None:
        if key_files:
            raise InvalidArgument("specify either -unseal-key-file or -seal-config")
        return await root_key_from_providers(file, load(seal_config).seal.providers)
    return root_key_from_shares(file, _read_shares(key_files, decode_config(file.head.seal).threshold))


def _read_shares(key_files: Sequence[Path], threshold: int) -> list[str]:
    from holdfast.cluster.seal import shares

    if key_files:
        try:
            documents = [decode_text(file.read_bytes(), file, InvalidArgument) for file in key_files]
        except OSError as error:  # without the name, which may be a share that was passed by mistake
            raise InvalidArgument(f"cannot read a file given with -unseal-key-file: {error.strerror}") from None
        return shares.find_all("\n".join(documents))
    if not sys.stdin.isatty():
        return shares.find_all(decode_text(sys.stdin.buffer.read(), "standard input", InvalidArgument))
    texts: list[str] = []
    while len(texts) < threshold:  # a mistake does not discard the shares that other people have entered
        text = click.prompt(f"Holdfast key share {len(texts) + 1} of {threshold}", hide_input=True, err=True).strip()
        try:
            text = shares.decode(text).encode()
        except HoldfastError as error:
            click.echo(error.message, err=True)
        else:
            texts += [] if text in texts else [text]
    return texts
