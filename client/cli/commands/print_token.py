"""`holdfast print`: prints the CLI's effective settings."""

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.config import checked_token, lookup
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
    A context's token is printed only with -context, because scripts send the output to an address of their own.

    \b
    Example:
      HOLDFAST_TOKEN=$(holdfast print token) ./deploy
    """
    current = _find_explicit_token(app) if _has_unnamed_context(app) else app.config().token
    if not current and not app.follows(Difference.NOTHING_TO_DO):
        raise LocalError("no token is set. Run `holdfast login`, or set HOLDFAST_TOKEN.", field="token")
    click.echo(current)


def _find_explicit_token(app: App) -> str:
    """Return the token of -token, or of a variable that keeps the context from applying. Raises LocalError without one.

    Any other token belongs to another cluster than the one that the other commands use.
    """
    if flag := app.settings.get("token"):
        return checked_token(flag)
    try:
        context = app.context
    except LocalError:
        if variable := lookup(app.variables, "TOKEN"):
            return checked_token(variable)
        raise
    assert context is not None
    raise LocalError(
        f"the context {context.name} applies, and its token is printed only with -context={context.name}. For"
        " the token of another cluster, pass its -address.",
        field="context",
    )


def _has_unnamed_context(app: App) -> bool:
    """Return whether the variable or the selection names the context, even one that cannot be used."""
    try:
        return "context" not in app.settings and app.context is not None
    except LocalError:
        return True
