"""The `namespace` commands."""

from typing import TYPE_CHECKING, Protocol

from holdfast.client.cli.differences import Difference

if TYPE_CHECKING:
    from collections.abc import Callable

    from holdfast.client.cli.app import App
    from holdfast.client.logical_response import LogicalResponse


class NamespacesDialect(Protocol):
    """The requests and the output that differ between the two programs."""

    def show_children(self, read: Callable[[], LogicalResponse], *, detailed: bool) -> None:
        """Send the request that lists namespaces, and print them."""

    def show_namespace(self, response: LogicalResponse, field: str = "") -> None:
        """Print a response about one namespace, or one field of it."""


def namespaces_dialect(app: App) -> NamespacesDialect:
    """Return the implementation of the program that runs."""
    if app.follows(Difference.OUTPUT):
        from holdfast.client.cli.vault.namespaces import VaultNamespaces

        return VaultNamespaces(app)
    from holdfast.client.cli.native.namespaces import NativeNamespaces

    return NativeNamespaces(app)
