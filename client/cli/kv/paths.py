"""Resolves a secret's location from `secret/myapp/db` or `-mount=secret myapp/db`."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.app import App
from holdfast.client.cli.kv.requests import SecretLocation
from holdfast.client.local_errors import LocalError
from holdfast.common.kv_paths import KvPath
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unimplemented

if TYPE_CHECKING:
    from holdfast.client.cli.requests.api_client import ApiClient
    from holdfast.client.sync import Client


def mount_and_path(mount: str, path: str, *, whole_mount: bool = False) -> tuple[str, str]:
    """Split into the mount and the path under it. Without `mount`, the first path segment is the mount.

    Raises LocalError if the path names no secret, unless `whole_mount` allows a bare mount.
    """
    rest = path.strip("/")
    if not mount.strip("/"):
        mount, _, rest = rest.partition("/")
    if not mount.replace("/", "").strip() or not (rest or whole_mount):
        raise LocalError(
            "the path does not name a secret. Include the mount, as in secret/myapp/db, or specify the mount"
            " with -mount.",
            field="path",
        )
    return mount.strip("/"), rest


def look_up_mount(app: App, reader: ApiClient, mount: str, guess: SecretLocation) -> dict[str, Any] | None:
    """Describe the mount of a path. Return None if that fails for a request that is only printed."""
    try:
        return reader.logical.read(f"sys/internal/ui/mounts/{mount.strip('/') or guess.path}").data or {}
    except HoldfastError:
        if not app.shows_requests:
            raise
    app.caution(
        f"the mount could not be looked up, so this output assumes KV version 2 at {guess.mount}/. If that is"
        " wrong, set -mount. For version 1, use `holdfast read`, `write`, `list` or `delete` instead of `kv`."
    )
    return None


def name_in_mount(mount_path: str, guess: SecretLocation, *, whole_mount: bool) -> str:
    """Return the part of a path below its mount. Raises LocalError if that is empty, unless `whole_mount` is set."""
    name = guess.path.removeprefix(mount_path).strip("/")
    if not name and not whole_mount:
        raise LocalError(f"{mount_path}/ is a mount. Append the path of a secret.", field="path")
    return name


def locate(app: App, client: Client, mount: str, path: str, *, whole_mount: bool = False) -> SecretLocation:
    """Resolve a secret's location by looking up its mount. Raises LocalError like `mount_and_path`.

    If the token cannot see the mount, the location is guessed: the request will be denied anyway.
    """
    guess = SecretLocation(*mount_and_path(mount, path, whole_mount=whole_mount))
    try:
        with app.preparing(client) as reader:
            described = look_up_mount(app, reader, mount, guess)
    except NotFound, PermissionDenied, Unimplemented:
        return guess
    if described is None:
        return guess
    mount_path = str(described["path"]).strip("/")
    if mount.strip("/") not in ("", mount_path):
        return guess
    versioned = described["type"] == "kv" and (described.get("options") or {}).get("version") != "1"
    return SecretLocation(mount_path, name_in_mount(mount_path, guess, whole_mount=whole_mount), versioned)


def require_versioning(location: SecretLocation) -> None:
    """Raise LocalError if the mount is not versioned."""
    if not location.versioned:
        raise LocalError(
            f"this command needs versioning, which {location.mount}/ does not have. Enable it with `holdfast kv"
            f" enable-versioning {location.mount}`.",
            field="path",
        )


def require_kv(client: Client, location: SecretLocation) -> None:
    """Raise LocalError if the mount is another engine, in which even a read may create something."""
    if not location.versioned:
        described = client.logical.read(f"sys/internal/ui/mounts/{location.mount}").data or {}
        if described["type"] not in ("kv", "generic"):
            raise LocalError(f"{location.mount}/ is not a KV mount. Specify a path in one.", field="path")


def short_path_hint(location: SecretLocation) -> str:
    """Return advice for a user who gave an API path to a `holdfast kv` command, or "" for any other path."""
    typed = KvPath(f"{location.mount}/", location.name)
    if not location.versioned or typed.short_path() == typed.mount + typed.relative:
        return ""
    route = location.name.partition("/")[0]
    return f"Only API and policy paths include {route}/. Unless that is a folder, use {typed.short_path()}."


@contextmanager
def explaining_api_path(location: SecretLocation) -> Iterator[None]:
    """Add `short_path_hint` to an error that an API path would explain."""
    try:
        yield
    except (NotFound, PermissionDenied) as error:
        if hint := short_path_hint(location):
            error.message = f"{error.message.removesuffix('.')}. {hint}"
            error.args = (error.message,)
        raise


@contextmanager
def connect(
    app: App, mount: str, path: str, *, versioned: bool = False, whole_mount: bool = False
) -> Iterator[tuple[Client, SecretLocation]]:
    """Yield a gRPC client and the location of a path. versioned: raise LocalError for a version 1 mount."""
    with app.grpc_client() as client:
        location = locate(app, client, mount, path, whole_mount=whole_mount)
        if versioned:
            require_versioning(location)
        with explaining_api_path(location):
            yield client, location
