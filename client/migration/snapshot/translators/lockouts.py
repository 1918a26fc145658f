"""Users who are locked out after failed logins."""

from collections.abc import Iterator
from typing import Any

from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.snapshot.fields import to_seconds
from holdfast.client.migration.snapshot.report import Severity
from holdfast.client.migration.snapshot.scope import Scope, Step

_KIND = "user lockout"
_PREFIX = "core/login/lockedUsers/"
_DEFAULT_DURATION_S = 900


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the lockouts of a namespace that are still in effect."""
    return scope.batches(_KIND, "sys/locked-users/import", "users", _lockouts(scope), restriction=True)


def is_incomplete(scope: Scope) -> bool:
    """Return whether the cluster rejected a lockout on the auth method of a mount's scope."""
    withheld = scope.report.select(Severity.WITHHELD)
    return any(finding.kind == _KIND and finding.name.startswith(scope.path) for finding in withheld)


def _lockouts(scope: Scope) -> Iterator[tuple[str, dict[str, Any]]]:
    mounts = {mount.accessor: mount for mount in scope.namespace.find_mounts("auth")}
    for name in scope.records.names(_PREFIX):
        accessor, _, alias = name.removeprefix("root/").partition("/")  # OpenBao omits the namespace ID
        if (mount := mounts.get(accessor)) is None:
            scope.records.ignore(_PREFIX + name)
            continue
        # A role ID can be a credential, so the report does not show it.
        label = mount.api_path + ("(a role)" if mount.type == "approle" else alias)
        try:
            last_failure = int(scope.records.json(_PREFIX + name))
        except DECODING_ERRORS:
            scope.note(_KIND, label, "its time cannot be read, so the lockout starts again with the import")
            last_failure = int(scope.now.timestamp())
        config = (mount.entry.get("config") or {}).get("user_lockout_config") or {}
        duration_s = to_seconds(config.get("lockout_duration", 0)) or _DEFAULT_DURATION_S
        if last_failure + duration_s <= scope.now.timestamp():
            continue
        counted_as = alias if mount.type == "approle" else alias.lower()  # only role IDs are case-sensitive
        item = {"mount_accessor": accessor, "name": counted_as, "locked": last_failure, "duration": duration_s}
        yield label, item
