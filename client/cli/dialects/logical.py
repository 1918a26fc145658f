"""`read`, `write`, `patch`, `list`, `delete` and `path-help`."""

from typing import TYPE_CHECKING, Any, Protocol

from holdfast.client.cli.differences import Difference

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from contextlib import AbstractContextManager

    from holdfast.client.cli.app import App
    from holdfast.client.cli.requests.api_client import ApiClient
    from holdfast.client.logical_response import LogicalResponse


class LogicalDialect(Protocol):
    """The requests and the output that differ between the two programs."""

    def connect(self, path: str, kv_command: str) -> AbstractContextManager[ApiClient]:
        """Open the client for a path. `kv_command` does the same to a KV secret, and an error may suggest it."""

    def write(self, path: str, parameters: Mapping[str, Any], *, yes: bool) -> LogicalResponse:
        """Send a write. yes: it may reset the stored restrictions that it omits."""

    def has_result(self, response: LogicalResponse) -> bool:
        """Return whether a read found anything."""

    def show_keys(self, read: Callable[[], LogicalResponse], path: str, *, detailed: bool) -> None:
        """Send a list request, and print its keys. Raises NotFound if there are none."""

    def show_deleted(self, response: LogicalResponse, path: str, field: str) -> None:
        """Print the response to a deletion."""

    def read_help(self, path: str) -> Mapping[str, Any]:
        """Return the help for a path."""


def logical_dialect(app: App) -> LogicalDialect:
    """Return the implementation of the program that runs."""
    if app.follows(Difference.REQUESTS):
        from holdfast.client.cli.vault.logical import VaultLogical

        return VaultLogical(app)
    from holdfast.client.cli.native.logical import NativeLogical

    return NativeLogical(app)
