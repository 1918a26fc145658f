"""`holdfast operator purge-hold`: shows and ends the hold on scheduled purges."""

from collections.abc import Mapping
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.operation_token_option import operation_token_parameter, optional_operation_token
from holdfast.client.cli.output.formats import pairs

_PATH = "sys/purge-hold"


@click.group("purge-hold", cls=Group, context_settings=SETTINGS)
def purge_hold() -> None:
    """Show or end the hold on scheduled purges.

    Scheduled purges, tidying and the pruning of backups wait while the nodes' clocks disagree, and for 24 hours after
    a large forward step of the time or a long shutdown.

    \b
    Examples:
      holdfast operator purge-hold status
      holdfast operator purge-hold end
    """


@purge_hold.command(cls=Command, context_settings=SETTINGS)
@optional_operation_token
@pass_app
def status(app: App, dr_operation_token: str) -> None:
    """Show whether purges are held, and why.

    \b
    Example:
      holdfast operator purge-hold status
    """
    parameters = operation_token_parameter(dr_operation_token, required=False)
    with app.client() as client:
        data = client.logical.read(_PATH, parameters).data or {}
    _show(app, data)


@purge_hold.command(cls=Command, context_settings=SETTINGS)
@optional_operation_token
@yes_option
@pass_app
def end(app: App, dr_operation_token: str, *, yes: bool) -> None:
    """Confirm the cluster's time, and resume purges.

    Check the nodes' clocks first. What is purged cannot be recovered.

    \b
    Example:
      holdfast operator purge-hold end
    """
    parameters = operation_token_parameter(dr_operation_token, required=False)
    app.confirm("Deleted objects and backups that are overdue by the cluster's time will be destroyed.", yes=yes)
    _show(app, app.write(f"{_PATH}/end", parameters))


def _show(app: App, data: Mapping[str, Any]) -> None:
    facts = {"Held": data["held"]} | ({"Reason": data["reason"]} if data["held"] else {})
    app.show_data(dict(data), lambda: pairs(facts))
