"""What `holdfast kv` does in more than one call: changing a part of a secret, and all on a mount without versions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.app import App
from holdfast.client.cli.kv.paths import Place
from holdfast.client.cli.output import pairs, section
from holdfast.client.cli.responses import envelope
from holdfast.proto.errors import NotFound, PermissionDenied

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_PAGE = 1000


def put_plain(app: App, client: Client, place: Place, members: Mapping[str, Any]) -> None:
    """Write the secret."""
    client.logical.write(place.path, members)
    app.say(f"Written. Secrets at {place.mount}/ have no versions: what was there before is replaced.")


def show_plain(app: App, client: Client, place: Place, field: str) -> None:
    """Read the secret and show it."""
    answer = client.logical.read(place.path)
    data = answer.data or {}
    if field:
        app.show_field(data, field)
        return
    text = pairs(data)
    heading = section("Data", max(len(line) for line in text.splitlines()))
    app.show(envelope(answer, data), lambda: f"{heading}\n{text}")


def list_plain(client: Client, place: Place, *, recursive: bool, filtered: bool) -> Iterator[str]:
    """The names below a path, page by page."""
    asked: dict[str, Any] = {"limit": _PAGE, "recursive": recursive, "filtered": filtered}
    while True:
        try:
            data = client.logical.list(place.path, asked).data or {}
        except NotFound:
            return
        keys = [str(key) for key in data.get("keys") or ()]
        yield from keys
        if not keys or not data.get("more", len(keys) >= _PAGE):
            return
        asked["after"] = keys[-1]


def delete_plain(app: App, client: Client, place: Place) -> None:
    """Remove the secret."""
    client.logical.delete(place.path)
    app.say("Deleted for good.")


# Changing a part of a secret: in one step, or by reading and writing it, for tokens without the capability "patch".

if TYPE_CHECKING:
    from holdfast.client.results import KvVersion
    from holdfast.client.sync import Client


def patch_secret(
    app: App, client: Client, place: Place, changes: Mapping[str, Any], *, cas: int | None, method: str | None
) -> KvVersion:
    """Merge `changes` into the current version. method: "patch", "rw", or None for the first that the token may."""
    if method != "rw":
        try:
            return client.kv.patch(place.name, changes, cas=cas, mount=place.mount)
        except PermissionDenied as refused:
            if method == "patch":
                raise
            try:
                return _read_and_write(app, client, place, changes, cas)
            except PermissionDenied:
                raise refused from None
    return _read_and_write(app, client, place, changes, cas)


def _read_and_write(app: App, client: Client, place: Place, changes: Mapping[str, Any], cas: int | None) -> KvVersion:
    """Written only if nobody wrote in between. Raises Conflict if somebody did."""
    with app.preparing(client) as reading:
        secret = reading.kv.get(place.name, mount=place.mount)
    if secret.data is None:
        raise NotFound("the current version is deleted: there is nothing to change.")
    merged = merge(secret.data, changes)
    return client.kv.put(place.name, merged, cas=secret.version if cas is None else cas, mount=place.mount)


def merge(data: Any, changes: Mapping[str, Any]) -> dict[str, Any]:
    """`data` with `changes`, as JSON merge patch (RFC 7396) has it: null removes a member, objects are merged."""
    merged = dict(data) if isinstance(data, dict) else {}
    for key, value in changes.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = merge(merged.get(key), value) if isinstance(value, dict) else value
    return merged
