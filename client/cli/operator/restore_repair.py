"""`holdfast operator raft snapshot repair`: brings external systems and a restored cluster into agreement."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app, yes_option
from holdfast.client.cli.output import Format, table

if TYPE_CHECKING:
    from holdfast.client.sync import Client

Finding = Mapping[str, str]

_PATH = "sys/restore-repair"
_BATCH = 20
_EXIT_INCOMPLETE = 2
_NOT_DISMISSIBLE = ("revoke", "remove")


@click.command(cls=Command, context_settings=SETTINGS)
@click.option("--prefix", default="", metavar="PATH", help="Only the findings below this path, with its namespace.")
@click.option("--dry-run", is_flag=True, help="List the findings. Change nothing.")
@click.option("--dismiss", is_flag=True, help="Delete the findings, except those of leases, without repairing them.")
@yes_option
@pass_app
def repair(app: App, *, prefix: str, dry_run: bool, dismiss: bool, yes: bool) -> None:
    """Repair external credentials after a restore.

    Revokes the credentials that were issued after the snapshot, and stores the passwords that were rotated since. A
    static role whose password no longer works is rotated. It lists the findings of all namespaces, and asks for
    confirmation; without a terminal, it needs -yes. It needs sudo on sys/restore-repair and below, and is safe to
    repeat. The exit code is 2 if a finding remains.

    \b
    Examples:
      holdfast operator raft snapshot repair -dry-run
      holdfast operator raft snapshot repair
      holdfast operator raft snapshot repair -dismiss -prefix=database/static-roles/old
    """
    if not (dry_run or yes or app.interactive):
        raise click.UsageError("there is no terminal to confirm at: review the list with -dry-run, then pass -yes")
    with app.client() as client:
        findings, obsolete = _list_findings(client, prefix)
        if dismiss:
            findings = [finding for finding in findings if finding["action"] not in _NOT_DISMISSIBLE]
            obsolete = []
        if dry_run:
            app.show({"findings": findings, "remaining": findings}, lambda: _format(findings))
            return
        if findings:
            click.echo(_format(findings), err=True)
            app.confirm(
                "Their newer passwords are discarded. Dismiss these findings?"
                if dismiss
                else "Applications that use the listed leases lose access. Repair these findings?",
                yes=yes,
            )
        for ids in (*_batches(findings), *_split(obsolete)):
            for warning in client.logical.write(f"{_PATH}/{'dismiss' if dismiss else 'apply'}", {"ids": ids}).warnings:
                if app.format is not Format.TABLE:  # the client has printed it otherwise
                    app.caution(warning)
        confirmed = {finding["id"] for finding in findings}
        remaining = [finding for finding in _list_findings(client, prefix)[0] if finding["id"] in confirmed]
    outcome = f"{'Dismissed' if dismiss else 'Repaired'}: {len(findings) - len(remaining):,}."
    app.show({"findings": findings, "remaining": remaining}, lambda: outcome if findings else _format(findings))
    if remaining:
        app.caution(
            f"Findings remain ({len(remaining):,}): check their external systems, and run the command again. Add"
            " -dismiss for those that you have resolved yourself."
        )
        raise click.exceptions.Exit(_EXIT_INCOMPLETE)


def _list_findings(client: Client, prefix: str) -> tuple[list[Finding], list[str]]:
    """Return the findings in the order of their repair, and the IDs of the obsolete ones."""
    folder = f"{prefix.strip('/')}/".lstrip("/")
    findings: list[Finding] = []
    obsolete: list[str] = []
    after = ""
    while True:
        page = client.logical.read(_PATH, {"after": after}).data or {}
        findings += [finding for finding in page["findings"] if f"{finding['path']}/".startswith(folder)]
        obsolete += page["obsolete"]
        if not (after := page["next"]):
            break
    kinds = list(dict.fromkeys(finding["kind"] for finding in findings))
    return sorted(findings, key=lambda finding: (kinds.index(finding["kind"]), finding["path"])), obsolete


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
