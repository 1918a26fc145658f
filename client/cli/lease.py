"""`holdfast lease`: what was given for a time, and taking it back."""

from __future__ import annotations

import click

from holdfast.client.cli.app import SETTINGS, App, Command, Group, pass_app, unasked_option
from holdfast.client.cli.completion import completers
from holdfast.client.cli.logical import show_answer
from holdfast.client.cli.responses import envelope
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import NotFound


@click.group("lease", cls=Group, context_settings=SETTINGS)
def lease() -> None:
    """Look up, renew and revoke leases: secrets that were given for a time.

    \b
    Examples:
      holdfast lease lookup database/creds/web/LEASE
      holdfast lease renew -increment=1h database/creds/web/LEASE
      holdfast lease revoke -prefix database/creds/web
    """


@lease.command(cls=Command, context_settings=SETTINGS)
@click.argument("lease_id", metavar="LEASE", shell_complete=completers.leases)
@pass_app
def lookup(app: App, lease_id: str) -> None:
    """Show when a lease was given, and how long it lives yet.

    \b
    Example:
      holdfast lease lookup database/creds/web/LEASE
    """
    with app.client() as client:
        answer = client.logical.write("sys/leases/lookup", {"lease_id": lease_id})
    show_answer(app, answer, "")


@lease.command(cls=Command, context_settings=SETTINGS)
@click.argument("lease_id", metavar="LEASE", shell_complete=completers.leases)
@click.option("--increment", default="", metavar="DURATION", help="How long it is to live from now on.")
@pass_app
def renew(app: App, lease_id: str, increment: str) -> None:
    """Let a lease live longer, from now on, as far as its longest life allows.

    \b
    Examples:
      holdfast lease renew database/creds/web/LEASE
      holdfast lease renew -increment=1h database/creds/web/LEASE
    """
    asked = {"lease_id": lease_id} | ({"increment": increment} if increment else {})
    with app.client() as client:
        answer = client.logical.write("sys/leases/renew", asked)
    show_answer(app, answer, "")


@lease.command(cls=Command, context_settings=SETTINGS)
@click.argument("lease_id", metavar="LEASE|PREFIX", shell_complete=completers.leases)
@click.option("--prefix", is_flag=True, help="All leases, and tokens, that were given below this path.")
@click.option("--force", is_flag=True, help="With -prefix: end them even when what was given cannot be taken back.")
@click.option("--sync", is_flag=True, help="Wait until it is done; else it is noted and done by the leader.")
@unasked_option
@pass_app
def revoke(app: App, lease_id: str, prefix: bool, force: bool, sync: bool) -> None:  # noqa: FBT001
    """Take back what was given with a lease, or with all leases below a path.

    \b
    Examples:
      holdfast lease revoke database/creds/web/LEASE
      holdfast lease revoke -prefix database/creds/web
      holdfast lease revoke -prefix auth/userpass/login/amy
      holdfast lease revoke -prefix -force database
    """
    if force and not prefix:
        raise LocalError("-force ends all leases below a path: add -prefix.", field="-force")
    if force and sync:
        raise LocalError("-force is carried out by the leader by itself: leave out -sync.", field="-sync")
    data: dict[str, object] = {"sync": True} if sync else {}
    if prefix:
        call = f"sys/leases/revoke-{'force' if force else 'prefix'}/{lease_id.strip('/')}"
    else:
        call, data = "sys/leases/revoke", {"lease_id": lease_id, "sync": sync}
    with app.client() as client:
        answer = client.logical.write(call, data)
    tokens = (answer.data or {}).get("revoked")
    if tokens == 0:
        raise NotFound("nothing was revoked: no lease and no token is below this path.")
    if tokens is not None:
        app.show(envelope(answer), lambda: f"Revoked {tokens} token{'s' if tokens > 1 else ''}.")
        return
    show_answer(app, answer, "", done="Revoked." if sync else "Noted: the leader takes back what was given.")
