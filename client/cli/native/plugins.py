"""The `plugin` commands of `holdfast`."""

from collections.abc import Mapping
from typing import Any

from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.output.formats import pairs, table


class NativePlugins(Dialect):
    """Implements `PluginsDialect`."""

    def show_catalog(self, catalog: Mapping[str, Any], kind: str | None, *, detailed: bool) -> None:
        """Print the plugins of one kind, or of all."""
        selected = [entry for entry in catalog["detailed"] if kind in (None, entry["type"])]
        headings = ["Name", "Type", "Version", *(["Builtin", "Origin"] if detailed else [])]
        rows = [
            [
                entry["name"],
                entry["type"],
                entry["version"],
                *([entry["builtin"], entry.get("origin") or entry.get("sha256")] if detailed else []),
            ]
            for entry in selected
        ]
        self.app.show(selected, lambda: table(headings, rows))

    def show_plugin(self, details: Mapping[str, Any], field: str) -> None:
        """Print a plugin's details, or one field of them."""
        if field:
            self.app.show_field(details, field)
        else:
            self.app.show(details, lambda: pairs(details))

    def select_sent(self, entry: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return all fields."""
        return entry

    def show_reloaded(self, result: Mapping[str, Any], reloaded: str, *, is_global: bool) -> None:  # noqa: ARG002
        """Print the response's fields."""
        self.app.show(result, lambda: pairs(result))
