"""`holdfast plugin`: lists a node's secrets engines, auth methods and audit devices."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, Group, field_option, pass_app
from holdfast.client.cli.output import pairs, table

_KINDS = ("secret", "auth", "audit")


@click.group("plugin", cls=Group, context_settings=SETTINGS)
def plugin() -> None:
    """List and inspect a node's plug-ins.

    Plug-ins are configured under `plugins:` in node.yaml.

    \b
    Examples:
      holdfast plugin list
      holdfast plugin info secret kv
    """


@plugin.command("list", cls=Command, context_settings=SETTINGS)
@click.argument("kind", required=False, type=click.Choice(_KINDS))
@click.option("--detailed", is_flag=True, help="Also show where each plug-in was loaded from.")
@pass_app
def list_(app: App, kind: str | None, detailed: bool) -> None:  # noqa: FBT001
    """List the plug-ins of the responding node.

    \b
    Examples:
      holdfast plugin list
      holdfast plugin list -detailed secret
    """
    catalog: list[Mapping[str, Any]] = app.read("sys/plugins/catalog")["detailed"]
    selected = [entry for entry in catalog if kind in (None, entry["type"])]
    headings = ["Name", "Type", "Version", *(["Builtin", "Origin"] if detailed else [])]
    rows = [
        [
            entry["name"],
            entry["type"],
            entry["version"],
            *([entry["builtin"], entry["origin"]] if detailed else []),
        ]
        for entry in selected
    ]
    app.show(selected, lambda: table(headings, rows))


@plugin.command(cls=Command, context_settings=SETTINGS)
@click.argument("kind", type=click.Choice(_KINDS))
@click.argument("name")
@field_option
@pass_app
def info(app: App, kind: str, name: str, field: str) -> None:
    """Show a plug-in's details.

    \b
    Example:
      holdfast plugin info secret kv
    """
    details = app.read(f"sys/plugins/catalog/{kind}/{name}")
    if field:
        app.show_field(details, field)
    else:
        app.show(details, lambda: pairs(details))
