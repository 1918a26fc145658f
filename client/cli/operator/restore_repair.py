"""`holdfast operator raft snapshot repair`: brings external systems and a restored cluster into agreement."""

import sys
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.operator.restore_report import (
    PATH,
    UNLISTED,
    UNLISTED_ADVICE,
    Entry,
    Report,
    format_changes,
    format_findings,
    format_report,
    is_below,
    list_consequences,
    read_report,
)
from holdfast.client.cli.output.errors import Declined
from holdfast.client.cli.output.formats import Format, plain

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_BATCH = 20
_BATCH_MAX = 100
_EXIT_INCOMPLETE = 2
_NOT_DISMISSIBLE = ("revoke", "remove")
_ONLY_IF_NAMED = ("revoke", "remove", "recreate")
"""These end what nobody has ended, or add what the snapshot lacks."""
_ACTIONS = {
    "adopt_keys": ("adopt", "recover", "manual"),
    "retire_revived": ("retire", "manual"),
    "recover_as": ("adopt", "recover"),
}
"""The actions of the differences that must be gone for each flag to succeed."""

_DISMISS_QUESTION = "Their newer passwords and keys are discarded. Dismiss these findings?"
_REPAIR_QUESTION = "Applications that use what is revoked or retired lose access. Repair these findings?"
_KEEP_QUESTION = (
    "{path} had been removed as a whole. Keep it? With yes, all that the restore revived in it keeps working, even"
    " what had been deleted before its removal. With no, its keys and any revived credentials are retired, but"
    " its users can log in until you remove it again. Type yes or no: "
)
_RETIRES_REMOVAL = (
    "{path} had been removed as a whole, so its keys and any revived credentials are retired. Its users can log in"
    " until you remove it again. If you need it, restore the snapshot again, and first run the command with"
    " -keep-restored -prefix={path}"
)


@click.command(cls=Command, context_settings=SETTINGS)
@click.option("--prefix", default="", metavar="PATH", help="Only the findings below this path, with its namespace.")
@click.option("--dry-run", is_flag=True, help="List the findings. Change nothing.")
@click.option("--dismiss", is_flag=True, help="Delete the findings, except those of leases, without repairing them.")
@click.option("--adopt-keys", is_flag=True, help="Also add the later keys and versions, to decrypt and verify.")
@click.option(
    "--retire-revived", is_flag=True, help="Also disable the revived keys, and revoke the revived credentials."
)
@click.option("--recover-as", default="", metavar="NAME", help="Store the colliding key at -prefix under this name.")
@click.option("--keep-restored", is_flag=True, help="Only discard the later keys, and stop listing what was undone.")
@yes_option
@pass_app
def repair(
    app: App,
    *,
    prefix: str,
    dry_run: bool,
    dismiss: bool,
    yes: bool,
    adopt_keys: bool = False,
    retire_revived: bool = False,
    recover_as: str = "",
    keep_restored: bool = False,
) -> None:
    """Repair external credentials and keys after a restore.

    Stores the passwords that were rotated after the snapshot. A static role whose password no longer works is rotated.
    Later leases are revoked, and later connections and static roles added again, only if -prefix names them; / names
    all. It lists what it will do in all namespaces, and asks for confirmation; without a terminal, it needs -yes. It
    needs sudo on sys/restore-repair and below, and is safe to repeat. The exit code is 2 if a finding remains.

    It also lists the later keys that the restore removed, and the keys and credentials that it revived. These change,
    and count for the exit code, only with their own flags. Every other undone change, such as a deleted user, is listed
    for you to repeat, with revived access first.

    On a terminal, -retire-revived asks whether to keep each mount or namespace that had been removed as a whole. With
    -yes it retires their keys and credentials, so first keep them with -keep-restored and their -prefix.

    \b
    Examples:
      holdfast operator raft snapshot repair -dry-run
      holdfast operator raft snapshot repair
      holdfast operator raft snapshot repair -adopt-keys -retire-revived
      holdfast operator raft snapshot repair -prefix=database/creds
      holdfast operator raft snapshot repair -keep-restored -prefix=team/
      holdfast operator raft snapshot repair -recover-as=orders-later -prefix=transit/keys/orders
      holdfast operator raft snapshot repair -dismiss -prefix=database/static-roles/old
    """
    flags = {"adopt_keys": adopt_keys, "retire_revived": retire_revived, "recover_as": recover_as}
    options = {name: value for name, value in flags.items() if value}
    discards = dismiss or keep_restored
    if options and discards:
        raise click.UsageError("-dismiss and -keep-restored repair nothing: run them separately")
    if not (dry_run or yes or app.interactive):
        raise click.UsageError("there is no terminal to confirm at: review the list with -dry-run, then pass -yes")
    with app.grpc_client() as client:
        report = read_report(client, prefix)
        if "uncompared" in report.obsolete:
            app.caution("The restore could not read all of the replaced state, so it may not list every later key.")
        findings = report.findings
        if discards:
            findings = [finding for finding in findings if dismiss and finding["action"] not in _NOT_DISMISSIBLE]
        unnamed = [] if prefix or discards else [one for one in findings if one["action"] in _ONLY_IF_NAMED]
        if dry_run:
            result = {"findings": findings, "remaining": findings}
            _show(app, report, result, format_report(report, findings, prefix=prefix))
            _warn(app, [*_explain_removals(report), *list_consequences(report.differences), *_explain(unnamed)])
            return
        if discards:
            differences = report.differences if keep_restored else []
            changes = report.changes if keep_restored else []
            unlisted = keep_restored and report.has_unlisted and not prefix
            _dismiss(app, client, [*findings, *differences], changes, unlisted=unlisted, yes=yes)
        else:
            report.findings = [one for one in findings if prefix or one["action"] not in _ONLY_IF_NAMED]
            differences = _repair(app, client, report, options, prefix, yes=yes)
            changes = []
        selected = [*findings, *differences]
        is_complete = report.is_complete
        report = read_report(client, prefix)
        report.is_complete &= is_complete
        if keep_restored or not dismiss:
            _send(app, client, "dismiss" if discards else "apply", _as_requests(report.list_repeated_changes()))
    confirmed = {finding["id"] for finding in selected}
    unresolved = (*report.findings, *_with_actions(report.differences, options))
    remaining = [finding for finding in unresolved if finding["id"] in confirmed]
    count = max(len(selected) - len(remaining), 0) + len(changes)
    outcome = f"{'Dismissed' if discards else 'Repaired'}: {count:,}." if selected or changes else ""
    _show(app, report, {"findings": selected, "remaining": remaining}, format_report(report, unnamed, outcome, prefix))
    if remaining:
        _warn(app, _explain(unnamed))
        app.caution(
            f"Findings remain ({len(remaining):,}): follow their details, and run the command again. For those that you"
            " have resolved yourself, add -dismiss, or -keep-restored for keys."
        )
        raise click.exceptions.Exit(_EXIT_INCOMPLETE)


def _dismiss(
    app: App, client: Client, findings: Sequence[Entry], changes: Sequence[Entry], *, unlisted: bool, yes: bool
) -> None:
    ids = [entry["id"] for entry in (*findings, *changes)]
    if findings:
        click.echo(format_findings(findings), err=True)
    if changes:
        click.echo(format_changes(changes), err=True)
    if unlisted:
        click.echo(UNLISTED_ADVICE, err=True)
        ids.append(UNLISTED)
    if ids:
        app.confirm(_DISMISS_QUESTION, yes=yes)
    _send(app, client, "dismiss", _as_requests(ids))


def _repair(
    app: App, client: Client, report: Report, options: dict[str, Any], prefix: str, *, yes: bool
) -> list[Entry]:
    """Repair the findings, and return the differences that were selected with them."""
    kept: Collection[str] = ()
    if "retire_revived" in options and yes:
        _warn(app, [_RETIRES_REMOVAL.format(path=plain(path)) for path in report.list_removals()])
    elif "retire_revived" in options:
        kept = _ask_for_removals(report)
    candidates = [one for one in report.differences if is_below(one["path"], prefix) and one["id"] not in kept]
    differences = _select(candidates, options)
    if report.findings or differences:
        click.echo(format_findings([*report.findings, *differences]), err=True)
        _warn(app, list_consequences(differences))
        app.confirm(_REPAIR_QUESTION, yes=yes)
    _send(app, client, "dismiss", _as_requests(kept))
    _send(app, client, "apply", _plan_repairs(report.findings, report.obsolete, differences, options))
    return differences


def _send(app: App, client: Client, route: str, requests: Iterable[dict[str, Any]]) -> None:
    for request in requests:
        warnings = client.logical.write(f"{PATH}/{route}", request).warnings
        if app.format is not Format.TABLE:  # the client has printed them otherwise
            _warn(app, warnings)


def _as_requests(ids: Iterable[str]) -> list[dict[str, Any]]:
    """Return requests for IDs that cause no call to another system."""
    return [{"ids": batch} for batch in _split(list(dict.fromkeys(ids)), _BATCH_MAX)]


def _show(app: App, report: Report, result: dict[str, Any], text: str) -> None:
    listed = {"differences": report.differences, "changes": report.changes, "hidden_changes": report.hidden_changes}
    lists_all = report.is_complete and not report.has_unlisted
    app.print_target()
    app.show(result | listed | {"lists_all_changes": lists_all}, lambda: text)


def _warn(app: App, warnings: Sequence[str]) -> None:
    for warning in warnings:
        app.caution(warning)


def _explain(unnamed: Sequence[Entry]) -> list[str]:
    advice = (
        f"Findings with the action revoke, remove or recreate ({len(unnamed):,}) are repaired only if you name them:"
        " run the command with -prefix=PATH, or with -prefix=/ for all. A later lease otherwise works until it expires."
    )
    return [advice] if unnamed else []


def _explain_removals(report: Report) -> list[str]:
    return [
        f"{path} had been removed as a whole. If you restored to get it back, keep it: answer yes when -retire-revived"
        f" asks, or first run the command with -keep-restored -prefix={path}"
        for path in map(plain, report.list_removals())
    ]


def _ask_for_removals(report: Report) -> Collection[str]:
    """Return the IDs to dismiss for the mounts and namespaces that the operator keeps. Raises Declined.

    A later mount at the same path has keys of its own, which stay listed.
    """
    later_keys = {difference["id"] for difference in _with_actions(report.differences, ["recover_as"])}
    ids = []
    for path in report.list_removals():
        click.echo(_KEEP_QUESTION.format(path=plain(path)), nl=False, err=True)
        answer = sys.stdin.readline().strip().lower()
        if answer not in ("yes", "no"):
            raise Declined("Nothing was done.")
        if answer == "yes":
            ids += [entry["id"] for entry in report.differences if entry.get("removed_with") == path]
            ids += [change["id"] for change in report.changes if _ended_with(change, path)]
    return dict.fromkeys(one for one in ids if one not in later_keys)


def _ended_with(change: Entry, removal: str) -> bool:
    return bool(change["effect"] == "revived" and change["path"].startswith(removal))


def _plan_repairs(
    findings: Sequence[Entry], obsolete: list[str], differences: Sequence[Entry], options: dict[str, Any]
) -> Iterator[dict[str, Any]]:
    """Yield the requests to `apply`. Secrets come last, because their later values may need adopted keys."""
    yield from ({"ids": ids} for ids in _batches([one for one in findings if one["kind"] != "secret"]))
    yield from _as_requests(obsolete)
    yield from ({"ids": ids, **options} for ids in _difference_batches(differences))
    yield from ({"ids": ids} for ids in _batches([one for one in findings if one["kind"] == "secret"]))


def _with_actions(differences: Sequence[Entry], options: Collection[str]) -> list[Entry]:
    """Return the differences that the flags are meant to resolve."""
    actions = {action for name in options for action in _ACTIONS[name]}
    return [difference for difference in differences if difference["action"] in actions]


def _select(differences: Sequence[Entry], options: Collection[str]) -> list[Entry]:
    selected = _with_actions(differences, options)
    if "recover_as" not in options:
        return selected
    colliding = [difference for difference in selected if difference["action"] == "recover"]
    if len({difference["path"] for difference in selected}) > 1:
        raise click.UsageError("-recover-as names one key: select it with -prefix")
    return [difference for difference in selected if not colliding or difference["id"] == colliding[0]["id"]]


def _difference_batches(differences: Sequence[Entry]) -> Iterator[list[str]]:
    """Send each key by itself, because its fresh version can take seconds."""
    for is_key, group in groupby(differences, key=lambda difference: difference["kind"] in ("key", "issuer")):
        ids = list(dict.fromkeys(difference["id"] for difference in group))
        yield from ([difference_id] for difference_id in ids) if is_key else _split(ids)


def _batches(findings: Sequence[Entry]) -> Iterator[list[str]]:
    """Combine only the leases of one role, so that a system that hangs does not use up the time of another."""

    def group_of(finding: Entry) -> str:
        return str(finding["path"].rpartition("/")[0] if finding["action"] == "revoke" else finding["id"])

    for _, group in groupby(findings, key=group_of):
        yield from _split([finding["id"] for finding in group])


def _split(ids: list[str], size: int = _BATCH) -> list[list[str]]:
    return [ids[start : start + size] for start in range(0, len(ids), size)]
