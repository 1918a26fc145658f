"""The output of the `namespace` commands of `holdfast`."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from holdfast.client.cli.commands.logical import show_response
from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.output.formats import pairs, table

if TYPE_CHECKING:
    from holdfast.client.logical_response import LogicalResponse


class NativeNamespaces(Dialect):
    """Implements `NamespacesDialect`."""

    def show_children(self, read: Callable[[], LogicalResponse], *, detailed: bool) -> None:
        """Send the request that lists namespaces, and print them."""
        data = read().data or {}
        if not detailed:
            self.app.show(data["keys"], lambda: "\n".join(["Keys", "----", *data["keys"]]))
            return
        rows = [[path, info["id"], "yes" if info["locked"] else ""] for path, info in data["key_info"].items()]
        self.app.show(data["key_info"], lambda: table(["Path", "ID", "Locked"], rows))

    def show_namespace(self, response: LogicalResponse, field: str = "") -> None:
        """Print a response about one namespace, or one field of it."""
        data = response.data or {}
        if field:
            show_response(self.app, response, field)
        else:
            self.app.show(data, lambda: pairs(data))
