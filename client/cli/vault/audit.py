"""The table of Vault's `audit list`."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.cli.output.formats import Format
from holdfast.client.cli.vault.output import columns, show, sort_fields

if TYPE_CHECKING:
    from holdfast.client.cli.app import App


def show_audit_devices(app: App, devices: Mapping[str, Any], *, detailed: bool) -> None:
    """Print the output of `audit list`."""
    if not devices and app.format is Format.TABLE:
        click.echo("No audit devices are enabled.")
        click.get_current_context().exit(EXIT_REMOTE)
    headings = ["Path", "Type", "Description", *(["Replication", "Options"] if detailed else [])]
    rows = [
        [
            path,
            device["type"],
            device["description"],
            "local" if device.get("local") else "replicated",
            " ".join(f"{name}={value}" for name, value in sorted(device["options"].items())),
        ][: len(headings)]
        for path, device in sorted(devices.items())
    ]
    show(app, sort_fields(devices), lambda: columns(headings, rows))
