"""`holdfast operator drill-state`: shows and ends the drill state of a restored or promoted cluster."""

from collections.abc import Mapping
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.output.formats import pairs

_PATH = "sys/drill"


@click.group("drill-state", cls=Group, context_settings=SETTINGS)
def drill_state() -> None:
    """Show or end a cluster's drill state.

    A cluster in a drill serves requests, but changes no external system, and contacts no other cluster, audit receiver
    or snapshot target. A drill begins with `snapshot restore -drill`, or with the promotion of a revoked secondary.

    \b
    Examples:
      holdfast operator drill-state status
      holdfast operator drill-state end
    """


@drill_state.command(cls=Command, context_settings=SETTINGS)
@pass_app
def status(app: App) -> None:
    """Show whether this cluster is in a drill.

    Needs no token.

    \b
    Example:
      holdfast operator drill-state status
    """
    _show(app, app.read(_PATH))


@drill_state.command(cls=Command, context_settings=SETTINGS)
@yes_option
@pass_app
def end(app: App, yes: bool) -> None:  # noqa: FBT001
    """Make a cluster in a drill act as production.

    Run this only if the cluster replaces the original, and the original is stopped. The cluster then revokes its
    expired leases and rotates the passwords that are due. This cannot be undone. To finish a test, discard the cluster
    instead.

    \b
    Example:
      holdfast operator drill-state end
    """
    app.confirm(
        "This cluster will revoke expired leases and rotate passwords in external systems, including those that the"
        " original cluster still uses.",
        yes=yes,
    )
    _show(app, app.write(f"{_PATH}/end", {}))


def _show(app: App, data: Mapping[str, Any]) -> None:
    facts = {"Drill": data["drill"]} | ({"Begun By": data["origin"]} if data["drill"] else {})
    app.show_data(dict(data), lambda: pairs(facts))
