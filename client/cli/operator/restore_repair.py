"""`holdfast operator raft snapshot repair`: brings external systems and a restored cluster into agreement."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, NamedTuple

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.output.formats import Format, table
from holdfast.proto.errors import FailedPrecondition

if TYPE_CHECKING:
    from holdfast.client.sync import Client

Finding = Mapping[str, str]

_PATH = "sys/restore-repair"
_BATCH = 20
_EXIT_INCOMPLETE = 2
_NOT_DISMISSIBLE = ("revoke", "remove")
_ACTIONS = {
    "adopt_keys": ("adopt", "recover", "manual"),
    "retire_revived": ("retire", "manual"),
    "recover_as": ("adopt", "recover"),
}
"""The actions of the differences that must be gone for each flag to succeed."""

_DISMISS_QUESTION = "Their newer passwords and keys are discarded. Dismiss these findings?"
_REPAIR_QUESTION = "Applications that use what is revoked or retired lose access. Repair these findings?"
_ADVICE = (
    "To repeat them, add -adopt-keys (adopt), -retire-revived (retire), or -recover-as=NAME with -prefix (recover).\n"
    "To accept the restored state and discard the later keys, add -keep-restored."
)


class _Report(NamedTuple):
    """The findings and differences in the order of their repair, and the IDs of the obsolete ones."""

    findings: list[Finding]
    differences: list[Finding]
    obsolete: list[str]


@click.command(cls=Command, context_settings=SETTINGS)
@click.option("--prefix", default="", metavar="PATH", help="Only the findings below this path, with its namespace.")
@click.option("--dry-run", is_flag=True, help="List the findings. Change nothing.")
@click.option("--dismiss", is_flag=True, help="Delete the findings, except those of leases, without repairing them.")
@click.option("--adopt-keys", is_flag=True, help="Also add the later keys and versions, to decrypt and verify.")
@click.option(
    "--retire-revived", is_flag=True, help="Also disable the revived keys, and revoke the revived credentials."
)
@click.option("--recover-as", default="", metavar="NAME", help="Store the colliding key at -prefix under this name.")
@click.option("--keep-restored", is_flag=True, help="Only discard the later keys, and stop listing what was revived.")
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

    Revokes the credentials that were issued after the snapshot, and stores the passwords that were rotated since. A
    static role whose password no longer works is rotated. It lists the findings of all namespaces, and asks for
    confirmation; without a terminal, it needs -yes. It needs sudo on sys/restore-repair and below, and is safe to
    repeat. The exit code is 2 if a finding remains.

    It also lists the later keys that the restore removed, and the keys, certificates, tokens and secret IDs that it
    revived. These change, and count for the exit code, only with their own flags.

    \b
    Examples:
      holdfast operator raft snapshot repair -dry-run
      holdfast operator raft snapshot repair
      holdfast operator raft snapshot repair -adopt-keys -retire-revived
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
        report = _read_report(client, prefix, needs_differences=bool(options or keep_restored))
        if "uncompared" in report.obsolete:
            app.caution("The restore could not read all of the replaced state, so it may not list every later key.")
        findings = report.findings
        if discards:
            findings = [finding for finding in findings if dismiss and finding["action"] not in _NOT_DISMISSIBLE]
        if dry_run:
            result = {"findings": findings, "remaining": findings, "differences": report.differences}
            app.print_target()
            app.show(result, lambda: _summarize(_format(findings) if findings else "", report.differences))
            return
        differences = report.differences if keep_restored else _select(report.differences, options)
        selected = [*findings, *differences]
        if selected:
            click.echo(_format(selected), err=True)
            app.confirm(_DISMISS_QUESTION if discards else _REPAIR_QUESTION, yes=yes)
        requests: list[dict[str, object]] = [{"ids": ids} for ids in _batches(findings)]
        requests += [{"ids": ids} for ids in _split([] if discards else report.obsolete)]
        requests += [{"ids": ids, **options} for ids in _difference_batches(differences)]
        for request in requests:
            for warning in client.logical.write(f"{_PATH}/{'dismiss' if discards else 'apply'}", request).warnings:
                if app.format is not Format.TABLE:  # the client has printed it otherwise
                    app.caution(warning)
        report = _read_report(client, prefix)
    confirmed = {finding["id"] for finding in selected}
    unresolved = (*report.findings, *_with_actions(report.differences, options))
    remaining = [finding for finding in unresolved if finding["id"] in confirmed]
    outcome = f"{'Dismissed' if discards else 'Repaired'}: {max(len(selected) - len(remaining), 0):,}."
    result = {"findings": selected, "remaining": remaining, "differences": report.differences}
    app.print_target()
    app.show(result, lambda: _summarize(outcome if selected else "", report.differences))
    if remaining:
        app.caution(
            f"Findings remain ({len(remaining):,}): follow their details, and run the command again. For those that you"
            " have resolved yourself, add -dismiss, or -keep-restored for keys."
        )
        raise click.exceptions.Exit(_EXIT_INCOMPLETE)


def _read_report(client: Client, prefix: str, *, needs_differences: bool = False) -> _Report:
    folder = f"{prefix.strip('/')}/".lstrip("/")
    report = _Report([], [], [])
    after = ""
    while True:
        page = client.logical.read(_PATH, {"after": after}).data or {}
        if needs_differences and "differences" not in page:
            raise FailedPrecondition("this node runs an older version, which does not compare keys: upgrade it")
        for name, entries in (("findings", report.findings), ("differences", report.differences)):
            entries.extend(entry for entry in page.get(name, ()) if f"{entry['path']}/".startswith(folder))
        report.obsolete.extend(page["obsolete"])
        if not (after := page["next"]):
            break
    kinds = list(dict.fromkeys(finding["kind"] for finding in report.findings))
    report.findings.sort(key=lambda finding: (kinds.index(finding["kind"]), finding["path"]))
    # What an earlier restore removed can include what a later one did, so it is adopted first.
    report.differences.sort(key=lambda difference: (difference["path"], -int(difference["age"])))
    return report


def _with_actions(differences: Sequence[Finding], options: Collection[str]) -> list[Finding]:
    """Return the differences that the flags are meant to resolve."""
    actions = {action for name in options for action in _ACTIONS[name]}
    return [difference for difference in differences if difference["action"] in actions]


def _select(differences: Sequence[Finding], options: Collection[str]) -> list[Finding]:
    selected = _with_actions(differences, options)
    if "recover_as" not in options:
        return selected
    colliding = [difference for difference in selected if difference["action"] == "recover"]
    if len({difference["path"] for difference in selected}) > 1:
        raise click.UsageError("-recover-as names one key: select it with -prefix")
    return [difference for difference in selected if not colliding or difference["id"] == colliding[0]["id"]]


def _difference_batches(differences: Sequence[Finding]) -> Iterator[list[str]]:
    """Send each key by itself, because its fresh version can take seconds."""
    for is_key, group in groupby(differences, key=lambda difference: difference["kind"] in ("key", "issuer")):
        ids = list(dict.fromkeys(difference["id"] for difference in group))
        yield from ([difference_id] for difference_id in ids) if is_key else _split(ids)


def _summarize(outcome: str, differences: Sequence[Finding]) -> str:
    if not differences:
        return outcome or _format(())
    return "\n\n".join(filter(None, (outcome, "Changes that the restore undid:", _format(differences), _ADVICE)))


def _batches(findings: Sequence[Finding]) -> Iterator[list[str]]:
    """Combine only the leases of one role, so that a system that hangs does not use up the time of another."""

    def group_of(finding: Finding) -> str:
        return finding["path"].rpartition("/")[0] if finding["action"] == "revoke" else finding["id"]

    for _, group in groupby(findings, key=group_of):
        yield from _split([finding["id"] for finding in group])


def _split(ids: list[str]) -> list[list[str]]:
    return [ids[start : start + _BATCH] for start in range(0, len(ids), _BATCH)]


def _format(findings: Sequence[Finding]) -> str:
    rows = [[finding[name] for name in ("path", "kind", "action", "detail")] for finding in findings]
    return table(("Path", "Kind", "Action", "Details"), rows) if rows else "Nothing needs to be repaired."
