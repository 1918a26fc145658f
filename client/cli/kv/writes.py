"""`holdfast kv` operations on KV version 1 mounts, and patching with a read-and-write fallback."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, NoReturn

from holdfast.client.cli.app import App
from holdfast.client.cli.kv.paths import SecretLocation
from holdfast.client.cli.output.formats import pairs, section
from holdfast.client.cli.output.responses import RequestShown, envelope
from holdfast.proto.errors import NotFound, PermissionDenied

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_PAGE = 1000


def put_plain(app: App, client: Client, location: SecretLocation, fields: Mapping[str, Any]) -> None:
    """Write a secret to a KV version 1 mount."""
    client.logical.write(location.path, fields)
    app.print_message(f"Written. {location.mount}/ is not versioned, so any previous value was replaced.")


def show_plain(app: App, client: Client, location: SecretLocation, field: str) -> None:
    """Read and print a secret from a KV version 1 mount."""
    response = client.logical.read(location.path)
    data = response.data or {}
    if field:
        app.show_field({"data": data} | data, field)
        return
    text = pairs(data)
    heading = section("Data", max(len(line) for line in text.splitlines()))
    app.show(envelope(response, data), lambda: f"{heading}\n{text}")


def list_plain(client: Client, location: SecretLocation, *, recursive: bool, filtered: bool) -> Iterator[str]:
    """Yield the keys under a path of a KV version 1 mount, fetching them in pages."""
    parameters: dict[str, Any] = {"limit": _PAGE, "recursive": recursive, "filtered": filtered}
    while True:
        try:
            data = client.logical.list(location.path, parameters).data or {}
        except NotFound:
            return
        keys = [str(key) for key in data.get("keys") or ()]
        yield from keys
        if not keys or not data.get("more", len(keys) >= _PAGE):
            return
        parameters["after"] = keys[-1]


def delete_plain(app: App, client: Client, location: SecretLocation) -> None:
    """Delete a secret from a KV version 1 mount."""
    client.logical.delete(location.path)
    app.print_message("Permanently deleted.")


# Patching: in one request, or as a read and a write for tokens without the "patch" capability.

if TYPE_CHECKING:
    from holdfast.client.results import KvVersion
    from holdfast.client.sync import Client


def patch_secret(
    app: App,
    client: Client,
    location: SecretLocation,
    changes: Mapping[str, Any],
    *,
    cas: int | None,
    method: str | None,
) -> KvVersion:
    """Merge `changes` into the current version. `method` is "patch", "rw", or None to try both in that order."""
    if method != "rw":
        try:
            return client.kv.patch(location.name, changes, cas=cas, mount=location.mount)
        except PermissionDenied as rejected:
            if method == "patch":
                raise
            try:
                return _read_and_write(app, client, location, changes, cas)
            except PermissionDenied:
                raise rejected from None
    return _read_and_write(app, client, location, changes, cas)


def show_rewrite_policy(location: SecretLocation, *read_routes: str) -> NoReturn:
    """Print the policy of a command that reads a secret and writes it again. The caller may not have it yet."""
    from holdfast.client.cli.requests.api_requests import ApiRequest

    requests = [ApiRequest("read", f"{location.mount}/{route}/{location.name}") for route in read_routes]
    requests.append(ApiRequest("write", f"{location.mount}/data/{location.name}"))
    raise RequestShown("\n\n".join(request.as_policy(sudo=False) for request in requests))


def _read_and_write(
    app: App, client: Client, location: SecretLocation, changes: Mapping[str, Any], cas: int | None
) -> KvVersion:
    """Patch with a read and a check-and-set write. Raises Conflict after a concurrent write."""
    if app.shows_policy:
        show_rewrite_policy(location, "data")
    with app.preparing(client) as reading:
        secret = reading.kv.get(location.name, mount=location.mount)
    if secret.data is None:
        raise NotFound("cannot patch the secret: its current version is deleted.")
    merged = merge(secret.data, changes)
    return client.kv.put(location.name, merged, cas=secret.version if cas is None else cas, mount=location.mount)


def merge(data: Any, changes: Mapping[str, Any]) -> dict[str, Any]:
    """Apply a JSON merge patch (RFC 7396): null removes a key, and objects are merged."""
    merged = dict(data) if isinstance(data, dict) else {}
    for key, value in changes.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = merge(merged.get(key), value) if isinstance(value, dict) else value
    return merged
