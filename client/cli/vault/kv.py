"""The requests and the output of Vault's `kv` commands."""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.kv import requests
from holdfast.client.cli.kv.paths import (
    explaining_api_path,
    look_up_mount,
    mount_and_path,
    name_in_mount,
    require_versioning,
)
from holdfast.client.cli.kv.requests import SecretLocation
from holdfast.client.cli.output.errors import NoValue, reading
from holdfast.client.cli.output.formats import Format
from holdfast.client.cli.output.responses import RequestShown
from holdfast.client.cli.vault.connection import create_client
from holdfast.client.cli.vault.output import (
    data_rows,
    key_values,
    show_field,
    show_keys,
    show_secret,
    show_warnings,
    sort_fields,
)
from holdfast.common import json_codec
from holdfast.proto.errors import FailedPrecondition, NotFound, PermissionDenied

if TYPE_CHECKING:
    from holdfast.client.cli.app import App
    from holdfast.client.cli.dialects.kv import Options
    from holdfast.client.cli.requests.api_requests import ApiRequest
    from holdfast.client.cli.vault.client import VaultClient


class VaultKv(Dialect):
    """Implements `KvDialect`."""

    def __init__(self, app: App, mount: str, path: str) -> None:
        super().__init__(app)
        self._mount = mount
        self._path = re.sub("/+", "/", path)

    @cached_property
    def _client(self) -> VaultClient:
        return self.app.vault_client()

    @cached_property
    def _reader(self) -> VaultClient:
        """The client for the reads before the main request. They are never printed instead, nor wrapped."""
        if not self.app.replaces_responses:
            return self._client
        return create_client(self.app, self.app.config(wrap_ttl_s=0), shows_requests=False)

    def put(self, data: Mapping[str, Any], options: Options, field: str) -> None:
        """Write a secret of either KV version."""
        with self._locating(versioned=bool(options)) as location:
            self._write_version(requests.put(location, data, options), field)

    def patch(self, changes: Mapping[str, Any], options: Options, method: str | None, field: str) -> None:
        """Patch the secret. Vault's command treats -cas=0 like no flag."""
        options = {name: value for name, value in options.items() if (name, value) != ("cas", 0)}
        with self._locating(versioned=True) as location:
            if method != "rw":
                try:
                    self._write_version(requests.patch(location, changes, options), field)
                except PermissionDenied:
                    if method == "patch":
                        raise
                else:
                    return
            self._rewrite(location, changes, options, field)

    def get(self, version: int, field: str) -> None:
        """Print a secret of either KV version."""
        with self._locating(versioned=bool(version)) as location, reading(location.api_path("data")):
            request = requests.get(location, version)
            response = request.send(self._client)
            fields = response.data or {}
            data = fields.get("data") if location.versioned else response.data
            if field and data is None:
                raise NoValue("this version is deleted or destroyed.", path=request.path, phrase="No data found at")
        if field and location.versioned:
            show_field(self.app, {"data": data, **(data or {})}, field)
        elif field or self.app.format is not Format.TABLE:
            show_secret(self.app, response, field)
        else:
            show_warnings(response)
            parts = (
                [_path_section(request.path), _section("Metadata", fields["metadata"])] if location.versioned else []
            )
            click.echo("\n\n".join([*parts, _section("Data", data) if data else ""]).removesuffix("\n"))

    def read_data(self, version: int) -> Mapping[str, Any]:
        """Return the data of a secret of either KV version."""
        with self._locating(versioned=bool(version)) as location, reading(location.api_path("data")):
            fields = requests.get(location, version).send(self._client).data or {}
            if (data := fields.get("data") if location.versioned else fields) is None:
                raise NotFound("this version is deleted or destroyed.")
        return dict(data)

    def list_keys(self, options: Options) -> None:
        """Print the keys under a path of either KV version."""
        with self._locating(whole_mount=True) as location:
            request = requests.list_keys(location, {name: value for name, value in options.items() if value})
            show_keys(self.app, lambda: request.send(self._client), request.path)

    def delete(self, versions: list[int]) -> None:
        """Delete a secret of either KV version, or some of its versions."""
        with self._locating(versioned=bool(versions)) as location:
            response = requests.delete(location, versions).send(self._client)
        show_secret(self.app, response, done=f"Success! Data deleted (if it existed) at: {location.api_path('data')}")

    def undelete(self, versions: list[int]) -> None:
        """Restore soft-deleted versions."""
        with self._locating(versioned=True) as location:
            self._write(requests.undelete(location, versions))

    def destroy(self, versions: list[int]) -> None:
        """Permanently destroy versions."""
        with self._locating(versioned=True) as location:
            self._write(requests.destroy(location, versions))

    def rollback(self, version: int, field: str) -> None:  # noqa: ARG002
        """Write an earlier version again. Vault's command has no -field here."""
        with self._locating(versioned=True) as location, reading(location.api_path("data")):
            if self.app.shows_policy:
                raise RequestShown(
                    requests.rewrite_policy(location, requests.get_metadata(location), requests.get(location))
                )
            current = (requests.get(location).send(self._reader).data or {})["metadata"]["version"]
            earlier = (requests.get(location, version).send(self._reader).data or {}).get("data")
            if earlier is None:
                raise FailedPrecondition(f"cannot roll back: version {version} is deleted or destroyed.")
            show_secret(self.app, requests.put(location, earlier, {"cas": current}).send(self._client))

    def get_metadata(self, field: str) -> None:
        """Print the metadata."""
        with self._locating(versioned=True) as location, reading(location.api_path("metadata")):
            request = requests.get_metadata(location)
            response = request.send(self._client)
        if field or self.app.format is not Format.TABLE:
            show_secret(self.app, response, field)
            return
        general = dict(response.data or {})
        versions = general.pop("versions", {})
        parts = [_path_section(request.path, "Metadata Path"), _section("Metadata", general)]
        for number in sorted(versions, key=int):
            version = sort_fields(versions[number])
            authors = {name: json_codec.dumps(value) for name, value in version.items() if isinstance(value, dict)}
            parts.append(_section(f"Version {number}", version | authors))
        click.echo("\n\n".join(parts))

    def put_metadata(self, settings: Options) -> None:
        """Set the metadata."""
        with self._locating(versioned=True) as location:
            self._write(requests.put_metadata(location, settings))

    def patch_metadata(self, changes: Options) -> None:
        """Patch the metadata, even without a change (`Difference.NOTHING_TO_DO`)."""
        with self._locating(versioned=True) as location:
            request = requests.patch_metadata(location, changes)
            request.send(self._client)
        if self.app.format is Format.TABLE:
            click.echo(f"Success! Data written to: {request.path}")

    def delete_metadata(self) -> None:
        """Permanently delete the secret and all its versions."""
        with self._locating(versioned=True) as location:
            request = requests.delete_metadata(location)
            request.send(self._client)
        click.echo(f"Success! Data deleted (if it existed) at: {request.path}")

    @contextmanager
    def _locating(self, *, versioned: bool = False, whole_mount: bool = False) -> Iterator[SecretLocation]:
        """Yield the location. Nothing is sent on a guess: a version 1 mount would store a request for version 2."""
        location = SecretLocation(*mount_and_path(self._mount, self._path, whole_mount=whole_mount))
        if (described := look_up_mount(self.app, self._reader, self._mount, location)) is not None:
            mount_path = str(described["path"]).strip("/")
            if self._mount.strip("/"):
                name = location.name  # Vault's command drops a folder in -mount
            else:
                name = name_in_mount(mount_path, location, whole_mount=whole_mount)
            version = (described.get("options") or {}).get("version")
            location = SecretLocation(mount_path, name, versioned=described["type"] == "kv" and version == "2")
        if versioned:
            require_versioning(location)
        with explaining_api_path(location):
            yield location

    def _rewrite(self, location: SecretLocation, changes: Mapping[str, Any], options: Options, field: str) -> None:
        """Patch with a read and a check-and-set write."""
        read = requests.get(location)
        if self.app.shows_policy:
            raise RequestShown(requests.rewrite_policy(location, read))
        current = read.send(self._reader).data or {}
        if current.get("data") is None:
            raise NoValue(
                "cannot patch the secret: its current version is deleted.", path=read.path, phrase="No data found at"
            )
        kept = {key: value for key, value in current["data"].items() if key not in changes}
        merged = kept | {key: value for key, value in changes.items() if value is not None}
        self._write_version(requests.put(location, merged, {"cas": current["metadata"]["version"], **options}), field)

    def _write(self, request: ApiRequest) -> None:
        show_secret(self.app, request.send(self._client), done=f"Success! Data written to: {request.path}")

    def _write_version(self, request: ApiRequest, field: str) -> None:
        response = request.send(self._client)
        if field or self.app.format is not Format.TABLE or not response.data:
            show_secret(self.app, response, field, done=f"Success! Data written to: {request.path}")
            return
        show_warnings(response)
        click.echo(f"{_path_section(request.path)}\n\n{_section('Metadata', response.data)}")


def _path_section(path: str, title: str = "Secret Path") -> str:
    return f"{_heading(title, len(path))}\n{path}"


def _section(title: str, data: Mapping[str, Any]) -> str:
    text = key_values(data_rows(data))
    return f"{_heading(title, text.index('Value') + len('Value'))}\n{text}"


def _heading(title: str, width: int) -> str:
    rule = "=" * ((max(4, width - len(title) - 2) + 1) // 2)
    return f"{rule} {title} {rule}"
