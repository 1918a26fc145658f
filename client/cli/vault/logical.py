"""Vault's commands for any API path."""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.vault.output import show_keys, show_secret

if TYPE_CHECKING:
    from holdfast.client.cli.requests.api_client import ApiClient
    from holdfast.client.logical_response import LogicalResponse


class VaultLogical(Dialect):
    """Implements `LogicalDialect`."""

    def connect(self, path: str, kv_command: str) -> AbstractContextManager[ApiClient]:  # noqa: ARG002
        """Return the client. Its errors suggest nothing."""
        return self.app.vault_client()

    def write(self, path: str, parameters: Mapping[str, Any], *, yes: bool) -> LogicalResponse:  # noqa: ARG002
        """Send a write without a question, as Vault's command does."""
        with self.connect(path, "put") as client:
            return client.logical.write(path, parameters, ignore_unknown=True)

    def has_result(self, response: LogicalResponse) -> bool:
        """Return whether a read found anything."""
        return response.data is not None or bool(response.request_id)

    def show_keys(self, read: Callable[[], LogicalResponse], path: str, *, detailed: bool) -> None:
        """Send a list request, and print its keys. Raises NotFound if there are none."""
        show_keys(self.app, read, path, detailed=detailed)

    def show_deleted(self, response: LogicalResponse, path: str, field: str) -> None:
        """Print the response to a deletion. Without data, `field` is ignored."""
        done = f"Success! Data deleted (if it existed) at: {path}"
        show_secret(self.app, response, "" if response.data is None else field, done=done)

    def read_help(self, path: str) -> Mapping[str, Any]:
        """Return the help for a path."""
        return self.app.vault_client(wrap_ttl_s=0).read(path, {"help": 1}).body
