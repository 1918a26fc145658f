"""`holdfast operator capacity`: the cluster's destinations, and a node's heaviest consumers and limits."""

from collections.abc import Mapping
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.output.formats import table

_SECTIONS = {
    "destinations": (
        "Destinations",
        ("mount", "address", "node_id", "state", "in_flight", "responses", "failures", "rejected", "last_error"),
    ),
    "consumers": ("Heaviest consumers", ("limit", "mount", "client", "in_use", "waiting", "rejected")),
    "limits": ("Limits", ("name", "capacity", "in_use", "waiting", "reached")),
}
"""The title and the columns of each list in the report."""


@click.command(cls=Command, context_settings=SETTINGS)
@pass_app
def capacity(app: App) -> None:
    """Show dependencies and heaviest consumers.

    Lists the state of each server that a mount calls, and who uses most of each limit, in this namespace and below.
    The servers are listed for every node, and the limits for the node that responds.

    \b
    Examples:
      holdfast operator capacity
      holdfast operator capacity -namespace team -format json
    """
    report: dict[str, Any] = {}
    with app.client() as client:
        for path in ("sys/destinations", "sys/capacity"):
            report |= client.logical.read(path).data or {}
    if report["truncated"]:
        app.warn_on_terminal("some destinations are omitted, the healthy ones first: select a namespace to see them")
    if missing := ", ".join(report["missing_nodes"]):
        app.warn_on_terminal(f"the destinations of {missing} are unknown: check that every node is running")
    app.show(report, lambda: _format(report))


def _format(report: Mapping[str, Any]) -> str:
    parts = [f"Node: {report['node_id']}"]
    for key, (title, columns) in _SECTIONS.items():
        rows = [[_cell(row, column) for column in columns] for row in report[key]]
        if rows:
            parts.append(
                f"{title}:\n{table([column.removesuffix('_id').replace('_', ' ').title() for column in columns], rows)}"
            )
        elif key != "limits":  # only the root namespace sees those
            parts.append(f"{title}: none")
    return "\n\n".join(parts)


def _cell(row: Mapping[str, Any], column: str) -> object:
    return row["namespace"] + row["mount"] if column == "mount" else row[column]
