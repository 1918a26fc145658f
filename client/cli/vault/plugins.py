"""Vault's `plugin` commands."""

from collections.abc import Mapping
from typing import Any

import click

from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.vault.output import columns, show, show_data

_EMPTY_DETAILS = {"args": [], **dict.fromkeys(("command", "deprecation_status", "oci_image", "runtime", "sha256"), "")}


class VaultPlugins(Dialect):
    """Implements `PluginsDialect`."""

    def show_catalog(self, catalog: Mapping[str, Any], kind: str | None, *, detailed: bool) -> None:
        """Print the plugins of one kind, or of all."""
        entries = [entry for entry in catalog["detailed"] if kind in (None, entry["type"]) and entry["type"] != "audit"]
        fields = {"Name": "name", "Type": "type", "Version": "version"}
        if detailed:
            fields |= {"Container": "oci_image", "Deprecation Status": "deprecation_status"}
        elif kind:
            del fields["Type"]
        cells = [{**entry, "oci_image": bool(entry.get("oci_image"))} for entry in entries]
        rows = [[entry.get(name, "") for name in fields.values()] for entry in cells]
        names = {each: catalog.get(each) or [] for each in ([kind] if kind else ("auth", "database", "secret"))}
        show(self.app, {**names, "details": entries}, lambda: columns(list(fields), rows))

    def show_plugin(self, details: Mapping[str, Any], field: str) -> None:
        """Print a plugin's details, or one field of them."""
        complete = {**_EMPTY_DETAILS, **details}
        if field:
            self.app.show_field(complete, field)
        else:
            show_data(self.app, complete)

    def select_sent(self, entry: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the fields that are not empty."""
        return {name: value for name, value in entry.items() if value}

    def show_reloaded(self, result: Mapping[str, Any], reloaded: str, *, is_global: bool) -> None:
        """Print the result of a reload."""
        if is_global:
            click.echo(f"Success! Reloading {reloaded}, reload_id: {result.get('reload_id')}")
        else:
            click.echo(f"Success! Reloaded {reloaded}")
