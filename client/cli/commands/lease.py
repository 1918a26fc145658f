"""`holdfast lease`: looks up, renews and revokes leases."""

import click

from holdfast.client import config
from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.logical import show_response
from holdfast.client.cli.completion import completers
from holdfast.client.cli.dialects.tokens import tokens_dialect
from holdfast.client.cli.flags import ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.input.paths import PathUse, check_paths
from holdfast.client.local_errors import LocalError


@click.group("lease", cls=Group, context_settings=SETTINGS)
def lease() -> None:
    """Look up, renew and revoke leases.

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
    """Show a lease's issue time and remaining TTL.

    \b
    Example:
      holdfast lease lookup database/creds/web/LEASE
    """
    with app.client() as client:
        response = client.logical.write("sys/leases/lookup", {"lease_id": lease_id})
    show_response(app, response, "")


@lease.command(cls=Command, context_settings=SETTINGS)
@click.argument("lease_id", metavar="LEASE", shell_complete=completers.leases)
@click.option("--increment", default="", metavar="DURATION", help="Requested TTL, counted from now.")
@pass_app
def renew(app: App, lease_id: str, increment: str) -> None:
    """Renew a lease, up to its maximum TTL.

    \b
    Examples:
      holdfast lease renew database/creds/web/LEASE
      holdfast lease renew -increment=1h database/creds/web/LEASE
    """
    parameters = {"lease_id": lease_id} | tokens_dialect(app).renewal_parameters(increment)
    with app.client() as client:
        response = client.logical.write("sys/leases/renew", parameters)
    show_response(app, response, "")


@lease.command(cls=Command, context_settings=SETTINGS)
@click.argument("lease_id", metavar="LEASE|PREFIX", shell_complete=completers.leases)
@click.option("--prefix", is_flag=True, help="Revoke all leases and tokens issued under this path.")
@click.option(
    "-f", "--force", is_flag=True, help="With -prefix: remove the leases even if revoking their secrets fails."
)
@click.option("--sync", is_flag=True, help="Wait for the revocation instead of queuing it on the leader.")
@click.option(
    "--local",
    is_flag=True,
    help="With -prefix -sync: succeed even if another cluster has such leases. Also HOLDFAST_REVOKE_LOCAL=true.",
)
@ignored_yes_option
@pass_app
def revoke(app: App, lease_id: str, prefix: bool, force: bool, sync: bool, local: bool) -> None:  # noqa: FBT001
    """Revoke a lease, or all leases under a prefix.

    \b
    Examples:
      holdfast lease revoke database/creds/web/LEASE
      holdfast lease revoke -prefix database/creds/web
      holdfast lease revoke -prefix auth/userpass/login/amy
      holdfast lease revoke -prefix -force database
    """
    if force and not prefix:
        raise LocalError("-force requires -prefix.", field="-force")
    if local and not prefix:
        raise LocalError("-local requires -prefix.", field="-local")
    if prefix:
        check_paths(app, PathUse.REVOCATION, lease_id)
    local = prefix and sync and (local or _is_local_by_default(app))
    tokens_dialect(app).revoke_leases(lease_id, prefix=prefix, force=force, sync=sync, local=local)


def _is_local_by_default(app: App) -> bool:
    text = config.lookup(app.variables, "REVOKE_LOCAL") or "false"
    try:
        return bool(click.BOOL.convert(text, None, None))
    except click.BadParameter:
        raise LocalError(f"HOLDFAST_REVOKE_LOCAL must be true or false, not {text!r}.", field="-local") from None
