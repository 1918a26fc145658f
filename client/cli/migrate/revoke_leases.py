"""`holdfast migrate revoke-leases`: removes the dynamic credentials that a rollback leaves behind."""

from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.output.formats import table

if TYPE_CHECKING:
    from holdfast.client.sync import Client

Lease = Mapping[str, str]

_PATH = "sys/leases/after-rollback"
_BATCH = 20
_EXIT_INCOMPLETE = 2


@click.command("revoke-leases", cls=Command, context_settings=SETTINGS)
@click.option("--prefix", default="", metavar="PATH", help="Only the leases below this path, with its namespace.")
@click.option("--dry-run", is_flag=True, help="List the leases. Revoke nothing.")
@yes_option
@pass_app
def revoke_leases(app: App, *, prefix: str, dry_run: bool, yes: bool) -> None:
    """Revoke the leases that Holdfast issued, after a rollback to Vault.

    Run it once applications have new credentials from Vault. It lists the leases, and asks for confirmation; without a
    terminal, it needs -yes. Imported leases stay, because Vault manages them again. The cluster must be deactivated,
    and stays so: no rotation resumes. It needs a root token. The exit code is 2 if a revocation fails.

    \b
    Examples:
      holdfast migrate revoke-leases -dry-run
      holdfast migrate revoke-leases -prefix=database/creds/shop
    """
    if not (dry_run or yes or app.interactive):
        raise click.UsageError("there is no terminal to confirm at: review the list with -dry-run, then pass -yes")
    with app.without_vault_variables().grpc_client() as client:
        leases = _list_leases(client, prefix)
        ids = [lease["lease_id"] for lease in leases if not lease["skipped"]]
        if dry_run or not ids:
            app.print_target()
            app.show({"leases": leases, "revoked": [], "remaining": ids}, lambda: _format(leases))
            return
        click.echo(_format(leases), err=True)
        app.confirm(f"Applications that still use these credentials ({len(ids):,}) lose access. Revoke them?", yes=yes)
        _revoke(app, client, ids)
        remaining = sorted({lease["lease_id"] for lease in _list_leases(client, prefix)}.intersection(ids))
    revoked = sorted(set(ids).difference(remaining))
    app.print_target()
    app.show({"leases": leases, "revoked": revoked, "remaining": remaining}, lambda: f"Revoked: {len(revoked):,}.")
    if remaining:
        app.warn_on_terminal(
            f"Leases remain ({len(remaining):,}): check their external systems, and run the command again."
        )
        raise click.exceptions.Exit(_EXIT_INCOMPLETE)


def _list_leases(client: Client, prefix: str) -> list[Lease]:
    folder = f"{prefix.strip('/')}/".lstrip("/")
    leases: list[Lease] = []
    after = ""
    while True:
        page = client.logical.read(_PATH, {"after": after}).data or {}
        leases += [lease for lease in page["leases"] if f"{lease['lease_id']}/".startswith(folder)]
        if not (after := page["after"]):
            return sorted(leases, key=lambda lease: lease["lease_id"])


def _revoke(app: App, client: Client, ids: Sequence[str]) -> None:
    """Send each role's leases separately, so that a system that hangs does not use up the time of another."""
    for _, group in groupby(ids, key=lambda lease_id: lease_id.rpartition("/")[0]):
        of_role = list(group)
        for start in range(0, len(of_role), _BATCH):
            for warning in client.logical.write(_PATH, {"lease_ids": of_role[start : start + _BATCH]}).warnings:
                app.warn_on_terminal(warning)


def _format(leases: Sequence[Lease]) -> str:
    rows = [[lease[name] for name in ("lease_id", "credential", "expire_time", "skipped")] for lease in leases]
    return table(("Lease", "Credential", "Expires", "Skipped"), rows) if rows else "There are no leases to revoke."
