"""Where a secret is: `secret/myapp/db`, or `-mount=secret myapp/db`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from holdfast.client.cli.app import App
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unimplemented

if TYPE_CHECKING:
    from holdfast.client.sync import Client


def mount_and_path(mount: str, path: str, *, whole_mount: bool = False) -> tuple[str, str]:
    """The mount and the path below it. Without a mount, the path's first segment names it.

    whole_mount: the path may be the mount itself. Raises LocalError when the path names no secret.
    """
    rest = path.strip("/")
    if not mount.strip("/"):
        mount, _, rest = rest.partition("/")
    if not mount.strip("/") or not (rest or whole_mount):
        raise LocalError(
            "the path names no secret. Write the mount and the path below it, as secret/myapp/db, "
            "or name the mount with -mount.",
            field="path",
        )
    return mount.strip("/"), rest


@dataclass(frozen=True)
class Place:
    """Where a secret is. mount: the engine's, which may have several segments. name: the path below it. versioned:
    whether the mount keeps versions."""

    mount: str
    name: str
    versioned: bool = True

    @property
    def path(self) -> str:
        """The whole path."""
        return f"{self.mount}/{self.name}".rstrip("/")


def locate(app: App, client: Client, mount: str, path: str, *, whole_mount: bool = False) -> Place:
    """Where a secret is, as the cluster knows its mounts. It shows every token the mounts that it may see; for one
    that may not see this one, what it asks for is refused in any case. Raises LocalError as `mount_and_path`."""
    supposed = Place(*mount_and_path(mount, path, whole_mount=whole_mount))
    whole = f"{mount.strip('/')}/{path.strip('/')}".strip("/") if mount.strip("/") else supposed.path
    try:
        with app.preparing(client) as reading:
            answer = reading.logical.read(f"sys/internal/ui/mounts/{mount.strip('/') or whole}").data or {}
    except (NotFound, PermissionDenied, Unimplemented):
        return supposed
    except HoldfastError:
        if app.shows_requests:  # which works without a cluster
            return supposed
        raise
    found = str(answer["path"]).strip("/")
    if mount.strip("/") not in ("", found):
        return supposed
    name = whole.removeprefix(found).strip("/")
    if not name and not whole_mount:
        raise LocalError(f"{found}/ is a mount: write the path of a secret after it.", field="path")
    versioned = answer["type"] == "kv" and (answer.get("options") or {}).get("version") != "1"
    return Place(found, name, versioned)


def locate_versioned(app: App, client: Client, mount: str, path: str) -> Place:
    """As `locate`, for what only a mount with versions can do. Raises LocalError for another one."""
    place = locate(app, client, mount, path)
    if not place.versioned:
        raise LocalError(
            f"secrets at {place.mount}/ have no versions, which this needs: turn them on with"
            f" `holdfast kv enable-versioning {place.mount}`.",
            field="path",
        )
    return place
