"""The `kv` commands of `holdfast`. Versioned mounts get the calls of KvService, and version 1 mounts API paths."""

import re
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.app import App
from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.dialects.kv import Options
from holdfast.client.cli.kv import requests
from holdfast.client.cli.kv.pages import format_versions
from holdfast.client.cli.kv.paths import connect, short_path_hint
from holdfast.client.cli.kv.requests import SecretLocation
from holdfast.client.cli.native import kv_output
from holdfast.client.cli.output.errors import reading
from holdfast.client.cli.output.formats import table
from holdfast.client.cli.output.responses import RequestShown
from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError
from holdfast.common.kv_paths import NO_SECRET, is_missing_secret
from holdfast.proto.errors import FailedPrecondition, NotFound, PermissionDenied

if TYPE_CHECKING:
    from holdfast.client.results import KvSecret, KvVersion
    from holdfast.client.sync import Client

_PAGE = 1000


class NativeKv(Dialect):
    """Implements `KvDialect`."""

    def __init__(self, app: App, mount: str, path: str) -> None:
        super().__init__(app)
        self._mount = mount
        self._path = path

    def put(self, data: Mapping[str, Any], options: Options, field: str) -> None:
        """Write the secret."""
        with self._connect(versioned=bool(options)) as (client, location):
            if not location.versioned:
                requests.put(location, data).send(client)
                self.app.print_message(
                    f"Written. {location.mount}/ is not versioned, so any previous value was replaced."
                )
                return
            written = client.kv.put(location.name, data, mount=location.mount, **options)
        self._warn_of_api_path(location)
        kv_output.show_version(self.app, written, field)

    def patch(self, changes: Mapping[str, Any], options: Options, method: str | None, field: str) -> None:
        """Patch in one request, or with a read and a write for a token without the "patch" capability."""
        with self._connect(versioned=True) as (client, location):
            if method == "rw":
                written = self._rewrite(client, location, changes, options)
            else:
                try:
                    written = client.kv.patch(location.name, changes, mount=location.mount, **options)
                except PermissionDenied as denial:
                    if method == "patch":
                        raise
                    with _reporting(denial):
                        written = self._rewrite(client, location, changes, options)
        kv_output.show_version(self.app, written, field)

    def get(self, version: int, field: str) -> None:
        """Print a version. As in Vault, the field "data" is the whole secret unless it has a key with that name."""
        with self._connect_to_read("data", versioned=bool(version)) as (client, location):
            if not location.versioned:
                response = requests.get(location).send(client)
                if field:
                    self._show_key(response.data or {}, field)
                else:
                    kv_output.show_unversioned(self.app, response)
                return
            secret = self._read_version(client, location, version)
        if field:
            self._show_key(_require_data(secret), field)
        else:
            kv_output.show_secret(self.app, secret)

    def read_data(self, version: int) -> Mapping[str, Any]:
        """Return the data of a version."""
        with self._connect_to_read("data", versioned=bool(version)) as (client, location):
            if not location.versioned:
                return requests.get(location).send(client).data or {}
            secret = self._read_version(client, location, version)
        return _require_data(secret)

    def list_keys(self, options: Options) -> None:
        """Print the keys of the folder."""
        with self._connect_to_read("metadata", whole_mount=True) as (client, location):
            if location.versioned:
                keys = sorted(client.kv.list(location.name, mount=location.mount, **options))
            else:
                keys = sorted(_list_unversioned(client, location, options))
            if not keys:
                raise NotFound("no keys exist under this path.")
        self.app.show(keys, lambda: table(["Keys"], [[key] for key in keys]))

    def delete(self, versions: list[int]) -> None:
        """Soft-delete versions, or delete a secret of a version 1 mount permanently."""
        with self._connect(versioned=bool(versions)) as (client, location):
            if not location.versioned:
                requests.delete(location).send(client)
                self.app.print_message("Permanently deleted.")
                return
            client.kv.delete(location.name, versions, mount=location.mount)
        self._warn_of_api_path(location)
        deleted = format_versions(versions) if versions else "the current version"
        self.app.print_message(f"Deleted {deleted} of {location.path}, if it existed.")
        self.app.print_message("To restore a deleted version: holdfast kv undelete -versions=N PATH.")

    def undelete(self, versions: list[int]) -> None:
        """Restore soft-deleted versions."""
        with self._connect(versioned=True) as (client, location):
            client.kv.undelete(location.name, versions, mount=location.mount)
        self._warn_of_api_path(location)
        self.app.print_message(f"Undeleted {format_versions(versions)}.")

    def destroy(self, versions: list[int]) -> None:
        """Permanently destroy versions."""
        with self._connect(versioned=True) as (client, location):
            client.kv.destroy(location.name, versions, mount=location.mount)
        self._warn_of_api_path(location)
        self.app.print_message(f"Destroyed {format_versions(versions)}.")

    def rollback(self, version: int, field: str) -> None:
        """Write an earlier version again."""
        with self._connect(versioned=True) as (client, location), self.app.preparing(client) as reader:
            if self.app.shows_policy:
                raise RequestShown(
                    requests.rewrite_policy(location, requests.get_metadata(location), requests.get(location))
                )
            current = reader.kv.get_metadata(location.name, mount=location.mount).current_version
            earlier = reader.kv.get(location.name, version=version, mount=location.mount)
            if earlier.data is None:
                gone = "destroyed" if earlier.destroyed else "deleted"
                raise FailedPrecondition(f"cannot roll back: version {version} is {gone}.")
            written = client.kv.put(location.name, earlier.data, cas=current, mount=location.mount)
        kv_output.show_version(self.app, written, field)

    def get_metadata(self, field: str) -> None:
        """Print the metadata."""
        with self._connect_to_read("metadata", versioned=True) as (client, location):
            stored = client.kv.get_metadata(location.name, mount=location.mount)
        kv_output.show_metadata(self.app, stored, field)

    def put_metadata(self, settings: Options) -> None:
        """Set the metadata."""
        with self._connect(versioned=True) as (client, location):
            _write_metadata(client, location, settings)
        self._warn_of_api_path(location)
        self.app.print_message("Metadata written.")

    def patch_metadata(self, changes: Options) -> None:
        """Patch in one request, or with a read and a write without the "patch" capability."""
        if not changes:
            raise LocalError(
                "specify a change, such as -custom-metadata=key=value or -max-versions=N.", field="custom_metadata"
            )
        with self._connect(versioned=True) as (client, location):
            try:
                requests.patch_metadata(location, changes).send(client)
            except PermissionDenied as denial:
                with _reporting(denial):
                    self._rewrite_metadata(client, location, changes)
        self.app.print_message("Metadata written.")

    def delete_metadata(self) -> None:
        """Permanently delete the secret and all its versions."""
        with self._connect(versioned=True) as (client, location):
            client.kv.delete_metadata(location.name, mount=location.mount)
        self._warn_of_api_path(location)
        self.app.print_message("Deleted the secret and all its versions.")

    def _connect(self, *, versioned: bool) -> AbstractContextManager[tuple[Client, SecretLocation]]:
        return connect(self.app, self._mount, self._path, versioned=versioned)

    @contextmanager
    def _connect_to_read(
        self, route: str, *, versioned: bool = False, whole_mount: bool = False
    ) -> Iterator[tuple[Client, SecretLocation]]:
        """Connect for a read, which ignores the empty segment that results from joining a folder and a key.

        A change does not: with an empty variable, `secret/$TEAM/db` would change another secret.
        """
        path = re.sub("/+", "/", self._path)
        with (
            connect(self.app, self._mount, path, versioned=versioned, whole_mount=whole_mount) as (client, location),
            reading(location.api_path(route)),
        ):
            yield client, location

    def _read_version(self, client: Client, location: SecretLocation, version: int) -> KvSecret:
        try:
            return client.kv.get(location.name, version=version, mount=location.mount)
        except NotFound as missing:
            if not is_missing_secret(missing):
                raise
        folder = location.path if self._path.endswith("/") else location.path.rpartition("/")[0]
        raise NotFound(f"{NO_SECRET}: {location.path}. List the existing secrets with `holdfast kv list {folder}/`.")

    def _show_key(self, data: dict[str, Any], key: str) -> None:
        self.app.show_field({"data": data} | data, key)

    def _rewrite(
        self, client: Client, location: SecretLocation, changes: Mapping[str, Any], options: Options
    ) -> KvVersion:
        """Patch with a read and a check-and-set write. Raises Conflict after a concurrent write."""
        if self.app.shows_policy:
            raise RequestShown(requests.rewrite_policy(location, requests.get(location)))
        with self.app.preparing(client) as reader:
            secret = reader.kv.get(location.name, mount=location.mount)
        if secret.data is None:
            raise NotFound("cannot patch the secret: its current version is deleted.")
        checked = {"cas": secret.version, **options}
        return client.kv.put(location.name, _merge(secret.data, changes), mount=location.mount, **checked)

    def _rewrite_metadata(self, client: Client, location: SecretLocation, changes: Options) -> None:
        """Patch with a read and a write. With a concurrent update, the last writer wins."""
        settings = dict(changes)
        if custom := changes.get("custom_metadata"):
            with self.app.preparing(client) as reader:
                stored = reader.kv.get_metadata(location.name, mount=location.mount).custom_metadata
            settings["custom_metadata"] = _merge(dict(stored), custom)
        _write_metadata(client, location, settings)

    def _warn_of_api_path(self, location: SecretLocation) -> None:
        """Print `short_path_hint` after a command that succeeds whether or not the secret exists."""
        if hint := short_path_hint(location):
            self.app.warn_on_terminal(hint)


@contextmanager
def _reporting(denial: PermissionDenied) -> Iterator[None]:
    """Raise the error of a first attempt if the fallback is denied too."""
    try:
        yield
    except PermissionDenied:
        raise denial from None


def _require_data(secret: KvSecret) -> dict[str, Any]:
    if secret.data is None:
        raise NotFound(kv_output.explain_missing_data(secret))
    return secret.data


def _list_unversioned(client: Client, location: SecretLocation, options: Options) -> Iterator[str]:
    """Yield the keys under a path of a KV version 1 mount, fetching them in pages."""
    parameters = {"limit": _PAGE, **options}
    while True:
        try:
            data = requests.list_keys(location, parameters).send(client).data or {}
        except NotFound:
            return
        keys = [str(key) for key in data.get("keys") or ()]
        yield from keys
        if not keys or not data.get("more", len(keys) >= _PAGE):
            return
        parameters["after"] = keys[-1]


def _write_metadata(client: Client, location: SecretLocation, settings: Options) -> None:
    arguments = dict(settings)
    if "delete_version_after" in arguments:
        arguments["delete_version_after"] = parse_duration(
            arguments["delete_version_after"], field="-delete-version-after"
        )
    client.kv.put_metadata(location.name, mount=location.mount, **arguments)


def _merge(data: Any, changes: Mapping[str, Any]) -> dict[str, Any]:
    """Apply a JSON merge patch (RFC 7396): null removes a key, and objects are merged."""
    merged = dict(data) if isinstance(data, dict) else {}
    for key, value in changes.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = _merge(merged.get(key), value) if isinstance(value, dict) else value
    return merged
