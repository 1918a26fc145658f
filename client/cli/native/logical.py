"""The commands of `holdfast` for any API path."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.app import App
from holdfast.client.cli.commands.logical import show_response
from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.output.errors import Declined
from holdfast.client.cli.output.formats import table
from holdfast.common.kv_paths import KvPath
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NotFound

if TYPE_CHECKING:
    from holdfast.client.results import LogicalResponse
    from holdfast.client.sync import Client


class NativeLogical(Dialect):
    """Implements `LogicalDialect`."""

    @contextmanager
    def connect(self, path: str, kv_command: str) -> Iterator[Client]:
        """Yield a client. NotFound gets a hint if a KV version 2 path lacks its `data/` or `metadata/` segment."""
        with self.app.grpc_client() as client:
            try:
                yield client
            except NotFound:
                found = _find_kv_path(self.app, client, path)
                if found is None or found.is_api_path:
                    raise
                api_path = found.api_path(kv_command).rstrip("/")
                raise NotFound(
                    f"{found.mount} is a KV version 2 mount. Use `holdfast kv {kv_command} {path}` or the API path"
                    f" {api_path}."
                ) from None

    def write(self, path: str, parameters: Mapping[str, Any], *, yes: bool) -> LogicalResponse:
        """Send a write. Ask before it resets a stored restriction. Raises Declined, also if nobody can be asked."""
        with self.connect(path, "put") as client:
            try:
                return client.logical.write(path, parameters, ignore_unknown=True, keep_restrictions=not yes)
            except FailedPrecondition as error:
                if not (dropped := error.details.get("dropped")):
                    raise
            problem = f"This write replaces {path.strip('/')}, and resets what it omits: {dropped.replace(',', ', ')}."
            if not self.app.interactive:
                raise Declined(f"{problem} Nothing was done. Send these parameters too, or add -yes to reset them.")
            self.app.confirm(problem, yes=False)
            return client.logical.write(path, parameters, ignore_unknown=True)

    def has_result(self, response: LogicalResponse) -> bool:
        """Return whether a read found anything."""
        return response.data is not None

    def show_keys(self, read: Callable[[], LogicalResponse], path: str, *, detailed: bool) -> None:
        """Print the keys. The table with details is Vault's."""
        if detailed:
            from holdfast.client.cli.vault.output import show_keys

            show_keys(self.app, read, path, detailed=True)
            return
        keys = (read().data or {}).get("keys")
        if not isinstance(keys, list) or not keys:
            raise NotFound("no keys exist under this path.")
        names = sorted(str(key) for key in keys)
        self.app.show(names, lambda: table(["Keys"], [[name] for name in names]))

    def show_deleted(self, response: LogicalResponse, path: str, field: str) -> None:  # noqa: ARG002
        """Print the response to a deletion."""
        show_response(self.app, response, field, done="Deleted.")

    def read_help(self, path: str) -> Mapping[str, Any]:
        """Return the help for a path."""
        return self.app.read(f"sys/internal/help/{path.strip('/')}")


def _find_kv_path(app: App, client: Client, path: str) -> KvPath | None:
    """Split a path at its mount. Return None unless that is a KV version 2 mount."""
    try:
        with app.preparing(client) as reader:
            mount = reader.logical.read(f"sys/internal/ui/mounts/{path.strip('/')}").data or {}
    except HoldfastError:
        return None
    if mount.get("type") != "kv" or (mount.get("options") or {}).get("version") == "1":
        return None
    return KvPath(mount["path"], f"{path.strip('/')}/".removeprefix(mount["path"]))
