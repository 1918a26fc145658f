"""The `kv` commands that Vault has too."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Protocol

from holdfast.client.cli.differences import Difference
from holdfast.client.cli.input.paths import PathUse, check_changed_name, check_paths

if TYPE_CHECKING:
    from holdfast.client.cli.app import App

Options = Mapping[str, Any]
"""The values of the flags that the server acts on. A flag has the same name in the HTTP API, in the gRPC message and in
the Python client, so no implementation lists them."""


class KvDialect(Protocol):
    """The commands for one path. Each prints its result, or only the `field` of it."""

    def put(self, data: Mapping[str, Any], options: Options, field: str) -> None:
        """Write the secret. Any option needs a versioned mount."""

    def patch(self, changes: Mapping[str, Any], options: Options, method: str | None, field: str) -> None:
        """Merge changes into the current version. `method` is "patch", "rw", or None to try both in that order."""

    def get(self, version: int, field: str) -> None:
        """Read a version; 0 means the current one."""

    def read_data(self, version: int) -> Mapping[str, Any]:
        """Return the data of a version, and print nothing. Raises NotFound."""

    def list_keys(self, options: Options) -> None:
        """List the keys of the folder."""

    def delete(self, versions: list[int]) -> None:
        """Soft-delete versions, by default the current one."""

    def undelete(self, versions: list[int]) -> None:
        """Restore soft-deleted versions."""

    def destroy(self, versions: list[int]) -> None:
        """Permanently destroy versions."""

    def rollback(self, version: int, field: str) -> None:
        """Write an earlier version again."""

    def get_metadata(self, field: str) -> None:
        """Read the metadata."""

    def put_metadata(self, settings: Options) -> None:
        """Set the metadata."""

    def patch_metadata(self, changes: Options) -> None:
        """Merge changes into the metadata."""

    def delete_metadata(self) -> None:
        """Permanently delete the secret and all its versions."""


def kv_dialect(app: App, use: PathUse, mount: str, path: str) -> KvDialect:
    """Check a path, and return the commands for it. Raises LocalError if it names no secret, except for a list."""
    from holdfast.client.cli.kv.paths import mount_and_path

    mount_and_path(mount, path, whole_mount=use is PathUse.LIST)
    if use is PathUse.CHANGE:
        check_changed_name(path)
    check_paths(app, use, path, mount=mount)
    if app.follows(Difference.REQUESTS):
        from holdfast.client.cli.vault.kv import VaultKv

        return VaultKv(app, mount, path)
    from holdfast.client.cli.native.kv import NativeKv

    return NativeKv(app, mount, path)
