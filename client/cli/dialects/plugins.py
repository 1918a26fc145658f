"""The `plugin` commands."""

from typing import TYPE_CHECKING, Any, Protocol

from holdfast.client.cli.differences import Difference

if TYPE_CHECKING:
    from collections.abc import Mapping

    from holdfast.client.cli.app import App


class PluginsDialect(Protocol):
    """The requests and the output that differ between the two programs."""

    def show_catalog(self, catalog: Mapping[str, Any], kind: str | None, *, detailed: bool) -> None:
        """Print the plugins of one kind, or of all."""

    def show_plugin(self, details: Mapping[str, Any], field: str) -> None:
        """Print a plugin's details, or one field of them."""

    def select_sent(self, entry: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the fields of a catalog entry that are sent to register it."""

    def show_reloaded(self, result: Mapping[str, Any], reloaded: str, *, is_global: bool) -> None:
        """Print the result of a reload. `reloaded` names its subject, as in "plugin: azure"."""


def plugins_dialect(app: App) -> PluginsDialect:
    """Return the implementation of the program that runs."""
    if app.follows(Difference.REQUESTS):
        from holdfast.client.cli.vault.plugins import VaultPlugins

        return VaultPlugins(app)
    from holdfast.client.cli.native.plugins import NativePlugins

    return NativePlugins(app)
