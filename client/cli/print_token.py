"""`holdfast print`: prints the CLI's effective settings."""

from __future__ import annotations

import click

from holdfast.client.cli.app import SETTINGS, App, Command, Group, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.local_errors import LocalError


@click.group("print", cls=Group, context_settings=SETTINGS)
def print_() -> None:
    """Print the CLI's current token.

    \b
    Example:
      holdfast print token
    """


@print_.command(cls=Command, context_settings=SETTINGS)
@pass_app
def token(app: App) -> None:
    """Print the token that the CLI would use.

    It comes from -token, HOLDFAST_TOKEN, VAULT_TOKEN or the token file. Does not contact a server.

    \b
    Example:
      HOLDFAST_TOKEN=$(holdfast print token) ./deploy
    """
    current = app.config().token
    if not current and not app.follows(Difference.NOTHING_TO_DO):
        raise LocalError("no token is set. Run `holdfast login`, or set HOLDFAST_TOKEN.", field="token")
    click.echo(current)
