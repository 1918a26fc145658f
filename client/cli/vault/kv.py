"""The requests and the output of Vault's `kv` commands for versioned secrets."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.kv.writes import show_rewrite_policy
from holdfast.client.cli.output.errors import NoValue
from holdfast.client.cli.output.formats import Format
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
    from holdfast.client.cli.kv.paths import SecretLocation
    from holdfast.client.results import LogicalResponse
    from holdfast.client.sync import Client


def get(app: App, client: Client, location: SecretLocation, version: int, field: str) -> None:
    """Read and print a secret of either KV version."""
    path = location.api_path("data")
    response = client.logical.read(path, {"version": version} if version else None)
    fields = response.data or {}
    data = fields.get("data") if location.versioned else response.data
    if field and data is None:
        raise NoValue("this version is deleted or destroyed.", path=path, phrase="No data found at")
    if field and location.versioned:
        show_field(app, {"data": data, **(data or {})}, field)
    elif field or app.format is not Format.TABLE:
        show_secret(app, response, field)
    else:
        show_warnings(response)
        parts = [_path_section(path), _section("Metadata", fields["metadata"])] if location.versioned else []
        click.echo("\n\n".join([*parts, _section("Data", data) if data else ""]).removesuffix("\n"))


def read_data(client: Client, location: SecretLocation, version: int) -> Mapping[str, Any]:
    """Return the data of a secret of either KV version. Raises NotFound."""
    fields = client.logical.read(location.api_path("data"), {"version": version} if version else None).data or {}
    if (data := fields.get("data") if location.versioned else fields) is None:
        raise NotFound("this version is deleted or destroyed.")
    return dict(data)


def put(
    app: App, client: Client, location: SecretLocation, fields: Mapping[str, Any], cas: int | None, field: str
) -> None:
    """Write a secret of either KV version."""
    body = {"data": fields, "options": {} if cas is None else {"cas": cas}} if location.versioned else fields
    _show_written(app, location, client.logical.write(location.api_path("data"), body), field)


def patch(
    app: App,
    client: Client,
    location: SecretLocation,
    changes: Mapping[str, Any],
    *,
    cas: int | None,
    method: str | None,
    field: str,
) -> None:
    """Patch a secret. `method` is "patch", "rw", or None to try both in that order."""
    path = location.api_path("data")
    if method != "rw":
        try:
            response = client.logical.patch(path, {"data": changes, "options": {"cas": cas} if cas else {}})
        except PermissionDenied:
            if method == "patch":
                raise
        else:
            _show_written(app, location, response, field)
            return
    if app.shows_policy:
        show_rewrite_policy(location, "data")
    with app.preparing(client) as reading:
        current = reading.logical.read(path).data or {}
    if current.get("data") is None:
        raise NoValue("cannot patch the secret: its current version is deleted.", path=path, phrase="No data found at")
    kept = {key: value for key, value in current["data"].items() if key not in changes}
    merged = kept | {key: value for key, value in changes.items() if value is not None}
    put(app, client, location, merged, cas or current["metadata"]["version"], field)


def rollback(app: App, client: Client, reading: Client, location: SecretLocation, version: int) -> None:
    """Write an earlier version of a secret again."""
    path = location.api_path("data")
    current = (reading.logical.read(path).data or {})["metadata"]["version"]
    earlier = (reading.logical.read(path, {"version": version}).data or {}).get("data")
    if earlier is None:
        raise FailedPrecondition(f"cannot roll back: version {version} is deleted or destroyed.")
    show_secret(app, client.logical.write(path, {"data": earlier, "options": {"cas": current}}))


def list_(app: App, client: Client, location: SecretLocation, **options: bool) -> None:
    """List the keys under a path of either KV version."""
    path = location.api_path("metadata")
    parameters = {name: True for name, is_set in options.items() if is_set}
    show_keys(app, lambda: client.logical.list(path, parameters), path)


def delete(app: App, client: Client, location: SecretLocation, versions: list[int]) -> None:
    """Delete a secret of either KV version, or some of its versions."""
    path = location.api_path("data")
    if versions:
        response = client.logical.write(location.api_path("delete"), {"versions": versions})
    else:
        response = client.logical.delete(path)
    show_secret(app, response, done=f"Success! Data deleted (if it existed) at: {path}")


def write(app: App, client: Client, location: SecretLocation, route: str, data: Mapping[str, Any]) -> None:
    """Write to a route of a secret that returns nothing, such as `undelete`."""
    path = location.api_path(route)
    show_secret(app, client.logical.write(path, data), done=f"Success! Data written to: {path}")


def get_metadata(app: App, client: Client, location: SecretLocation, field: str) -> None:
    """Read and print a secret's metadata."""
    path = location.api_path("metadata")
    response = client.logical.read(path)
    if field or app.format is not Format.TABLE:
        show_secret(app, response, field)
        return
    general = dict(response.data or {})
    versions = general.pop("versions", {})
    parts = [_path_section(path, "Metadata Path"), _section("Metadata", general)]
    for number in sorted(versions, key=int):
        version = sort_fields(versions[number])
        authors = {name: json_codec.dumps(value) for name, value in version.items() if isinstance(value, dict)}
        parts.append(_section(f"Version {number}", version | authors))
    click.echo("\n\n".join(parts))


def _show_written(app: App, location: SecretLocation, response: LogicalResponse, field: str) -> None:
    path = location.api_path("data")
    if field or app.format is not Format.TABLE or not response.data:
        show_secret(app, response, field, done=f"Success! Data written to: {path}")
        return
    show_warnings(response)
    click.echo(f"{_path_section(path)}\n\n{_section('Metadata', response.data)}")


def _path_section(path: str, title: str = "Secret Path") -> str:
    return f"{_heading(title, len(path))}\n{path}"


def _section(title: str, data: Mapping[str, Any]) -> str:
    text = key_values(data_rows(data))
    return f"{_heading(title, text.index('Value') + len('Value'))}\n{text}"


def _heading(title: str, width: int) -> str:
    rule = "=" * ((max(4, width - len(title) - 2) + 1) // 2)
    return f"{rule} {title} {rule}"
