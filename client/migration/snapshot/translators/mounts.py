"""Creates the source's secrets engines and auth methods."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from holdfast.client.migration.snapshot.layout import Mount
from holdfast.client.migration.snapshot.scope import Scope, Step

_BUILT_IN = ("system", "token", "identity", "cubbyhole")


def translate(scope: Scope, is_supported: Callable[[Mount], bool]) -> Iterator[Step]:
    """Yield a step for each mount of a namespace."""
    for mount in scope.namespace.mounts:
        if mount.table == "audit" or mount.type in _BUILT_IN:
            continue
        if not is_supported(mount):
            scope.leave_out("mount", mount.api_path, f"Holdfast cannot import the type {mount.type}")
            continue
        data = {"type": mount.type, "description": mount.entry.get("description", ""), "options": dict(mount.options)}
        if mount.type == "kv":
            data["options"] = {"version": "1", **mount.options}
        yield scope.step("mount", mount.api_path, f"sys/{mount.table}/{mount.path}", data)
