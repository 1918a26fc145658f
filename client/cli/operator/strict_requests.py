"""`holdfast operator strict-requests`: whether the cluster rejects the spellings that an empty variable produces."""

from collections.abc import Mapping
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group

_PATH = "sys/config/strict-requests"


@click.group("strict-requests", cls=Group, context_settings=SETTINGS)
def strict_requests() -> None:
    """Show or change whether doubtful spellings are rejected.

    A spelling is doubtful if an empty variable also produces it, and that widens the request, as in
    auth/token/create/$ROLE. With the setting off, such a request works, and causes a warning.

    \b
    Examples:
      holdfast operator strict-requests status
      holdfast operator strict-requests enable
    """


@strict_requests.command(cls=Command, context_settings=SETTINGS)
@pass_app
def status(app: App) -> None:
    """Show whether strict requests are on.

    \b
    Example:
      holdfast operator strict-requests status
    """
    _show(app, app.read(_PATH))


@strict_requests.command(cls=Command, context_settings=SETTINGS)
@yes_option
@pass_app
def enable(app: App, *, yes: bool) -> None:
    """Reject doubtful spellings. Needs a root token.

    Check first that the metric holdfast_doubtful_requests_total no longer rises on any node.

    \b
    Example:
      holdfast operator strict-requests enable
    """
    app.confirm("Turn strict requests on? Scripts that cause a warning about their spelling will fail.", yes=yes)
    _show(app, app.write(_PATH, {"enabled": True}))


@strict_requests.command(cls=Command, context_settings=SETTINGS)
@yes_option
@pass_app
def disable(app: App, *, yes: bool) -> None:
    """Accept doubtful spellings, with a warning. Needs a root token.

    \b
    Example:
      holdfast operator strict-requests disable
    """
    app.confirm("Turn strict requests off? An empty variable can then widen a request.", yes=yes)
    _show(app, app.write(_PATH, {"enabled": False}))


def _show(app: App, data: Mapping[str, Any]) -> None:
    app.show(data, lambda: f"Strict requests are {'on' if data['enabled'] else 'off'}.")
