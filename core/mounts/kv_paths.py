"""Translates the path of a KV version 2 secret, as the CLI and the web UI show it, to its API paths."""

from __future__ import annotations

from holdfast.core.mounts.table import MountTable

_ROUTES = ("data", "metadata", "detailed-metadata", "subkeys", "delete", "undelete", "destroy")


def api_paths(table: MountTable, path: str) -> tuple[str, ...]:
    """Return MOUNT/data/NAME, MOUNT/metadata/NAME and so on for MOUNT/NAME. NAME may be a pattern.

    The result is empty if the path is not in a KV version 2 mount, or is already such an API path.
    """
    for mount_path, mount in table.mounts.items():
        if mount.type == "kv" and mount.options.get("version") != "1" and path.startswith(mount_path):
            name = path.removeprefix(mount_path)
            route, separator, _ = name.partition("/")
            if name in ("", "*") or (separator and route in _ROUTES):
                return ()
            return tuple(f"{mount_path}{route}/{name}" for route in _ROUTES)
    return ()
