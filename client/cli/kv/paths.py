"""Resolves a secret's location from `secret/myapp/db` or `-mount=secret myapp/db`."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from holdfast.client.cli.app import App
from holdfast.client.cli.differences import Difference
from holdfast.client.local_errors import LocalError
from holdfast.common.kv_paths import KvPath
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unimplemented

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_READING_COMMANDS = ("kv get", "kv list", "kv metadata get")
"""They ignore an empty segment, which results from joining a folder and a key with a slash. The others do not, because
with an unset variable, `secret/$TEAM/db` would change another secret."""


def mount_and_path(mount: str, path: str, *, whole_mount: bool = False) -> tuple[str, str]:
    """Split into the mount and the path under it. Without `mount`, the first path segment is the mount.

    Raises LocalError if the path names no secret, unless `whole_mount` allows a bare mount.
    """
    rest = path.strip("/")
    if not mount.strip("/"):
        mount, _, rest = rest.partition("/")
    if not mount.strip("/") or not (rest or whole_mount):
        raise LocalError(
            "the path does not name a secret. Include the mount, as in secret/myapp/db, or specify the mount"
            " with -mount.",
            field="path",
        )
    return mount.strip("/"), rest


@dataclass(frozen=True)
class SecretLocation:
    """The location of a secret.

    mount: the engine's mount path, which may have several segments.
    name: the path under the mount.
    versioned: whether the mount is KV version 2.
    """

    mount: str
    name: str
    versioned: bool = True

    @property
    def path(self) -> str:
        """The full path, including the mount."""
        return f"{self.mount}/{self.name}".rstrip("/")

    def api_path(self, route: str) -> str:
        """Return the path in the API. Only a versioned mount has routes such as "data"."""
        return f"{self.mount}/{route}/{self.name}".rstrip("/") if self.versioned else self.path


def locate(app: App, client: Client, mount: str, path: str, *, whole_mount: bool = False) -> SecretLocation:
    """Resolve a secret's location by looking up its mount. Raises LocalError like `mount_and_path`.

    If the token cannot see the mount, the location is guessed: the request will be denied anyway. Vault's API gets no
    guess, because a version 1 mount would store a request for version 2 as it is.
    """
    is_vault = app.follows(Difference.REQUESTS)
    if is_vault or app.command in _READING_COMMANDS:
        path = re.sub("/+", "/", path)
    guess = SecretLocation(*mount_and_path(mount, path, whole_mount=whole_mount))
    whole = f"{mount.strip('/')}/{path.strip('/')}".strip("/") if mount.strip("/") else guess.path
    try:
        with app.preparing(client) as reading:
            response = reading.logical.read(f"sys/internal/ui/mounts/{mount.strip('/') or whole}").data or {}
    except HoldfastError as error:
        if app.shows_requests:  # printing a request needs no cluster
            app.caution(
                f"the mount could not be looked up, so this output assumes KV version 2 at {guess.mount}/. If that is"
                " wrong, set -mount. For version 1, use `holdfast read`, `write`, `list` or `delete` instead of `kv`."
            )
        elif is_vault or not isinstance(error, NotFound | PermissionDenied | Unimplemented):
            raise
        return guess
    mount_path = str(response["path"]).strip("/")
    if not is_vault and mount.strip("/") not in ("", mount_path):
        return guess
    name = whole.removeprefix(mount_path).strip("/")
    if is_vault and mount.strip("/"):
        name = path.strip("/")  # Vault's command drops a folder in -mount
    if not name and not whole_mount:
        raise LocalError(f"{mount_path}/ is a mount. Append the path of a secret.", field="path")
    version = (response.get("options") or {}).get("version")
    versioned = response["type"] == "kv" and (version == "2" if is_vault else version != "1")
    return SecretLocation(mount_path, name, versioned)


def locate_versioned(app: App, client: Client, mount: str, path: str) -> SecretLocation:
    """Resolve a location like `locate`, and raise LocalError if the mount is not versioned."""
    location = locate(app, client, mount, path)
    if not location.versioned:
        raise LocalError(
            f"this command needs versioning, which {location.mount}/ does not have. Enable it with `holdfast kv"
            f" enable-versioning {location.mount}`.",
            field="path",
        )
    return location


def short_path_hint(location: SecretLocation) -> str:
    """Return advice for a user who gave an API path to a `holdfast kv` command, or "" for any other path."""
    typed = KvPath(f"{location.mount}/", location.name)
    if not location.versioned or typed.short_path() == typed.mount + typed.relative:
        return ""
    route = location.name.partition("/")[0]
    return f"Only API and policy paths include {route}/. Unless that is a folder, use {typed.short_path()}."


@contextmanager
def connect(
    app: App, mount: str, path: str, *, versioned: bool = False, whole_mount: bool = False
) -> Iterator[tuple[Client, SecretLocation]]:
    """Yield a client and the location of a path. An error that an API path would explain gets `short_path_hint`."""
    with app.client() as client:
        if versioned:
            location = locate_versioned(app, client, mount, path)
        else:
            location = locate(app, client, mount, path, whole_mount=whole_mount)
        try:
            yield client, location
        except (NotFound, PermissionDenied) as error:
            if hint := short_path_hint(location):
                error.message = f"{error.message.removesuffix('.')}. {hint}"
                error.args = (error.message,)
            raise


def warn_of_api_path(app: App, location: SecretLocation) -> None:
    """Print `short_path_hint` after a command that succeeds whether or not the secret exists."""
    if hint := short_path_hint(location):
        app.warn(hint)
