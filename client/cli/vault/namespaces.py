"""The output of Vault's `namespace` commands."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.vault.output import show_keys, show_secret

if TYPE_CHECKING:
    from holdfast.client.logical_response import LogicalResponse


class VaultNamespaces(Dialect):
    """Implements `NamespacesDialect`."""

    def show_children(self, read: Callable[[], LogicalResponse], *, detailed: bool) -> None:
        """Send the request that lists namespaces, and print them."""
        show_keys(self.app, read, "sys/namespaces", detailed=detailed)

    def show_namespace(self, response: LogicalResponse, field: str = "") -> None:
        """Print a response about one namespace, or one field of it."""
        show_secret(self.app, response, field)
