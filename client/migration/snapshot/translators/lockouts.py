"""Users who are locked out after failed logins."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from holdfast.client.migration.snapshot.fields import to_seconds
from holdfast.client.migration.snapshot.scope import Scope, Step

_KIND = "user lockout"
_PREFIX = "core/login/lockedUsers/"
_DEFAULT_DURATION_S = 900


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the lockouts of a namespace that are still in effect."""
    return scope.batches(_KIND, "sys/locked-users/import", "users", _lockouts(scope), restriction=True)


def _lockouts(scope: Scope) -> Iterator[tuple[str, dict[str, Any]]]:
    mounts = {mount.accessor: mount for mount in scope.namespace.find_mounts("auth")}
    for name in scope.records.names(_PREFIX):
        accessor, _, alias = name.removeprefix("root/").partition("/")  # OpenBao omits the namespace ID
        last_failure = scope.records.json(_PREFIX + name)
        if (mount := mounts.get(accessor)) is None:
            continue
        config = (mount.entry.get("config") or {}).get("user_lockout_config") or {}
        duration_s = to_seconds(config.get("lockout_duration", 0)) or _DEFAULT_DURATION_S
        if last_failure + duration_s <= scope.now.timestamp():
            continue
        if mount.type == "approle":
            scope.note(_KIND, mount.api_path, "a role was locked, but failed AppRole logins lock nothing in Holdfast")
        else:
            item = {"mount_accessor": accessor, "name": alias, "locked": last_failure, "duration": duration_s}
            yield mount.api_path + alias, item
