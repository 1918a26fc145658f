"""Removes the differences that are due to the clients of a Vault that still serves.

Such a difference needs evidence: a record that has changed since the snapshot. A difference in a setting always
remains, with the ID that it will have at the cutover.
"""

from collections.abc import Iterator, Mapping, Sequence

from holdfast.client.migration.verification.comparison import Result, describe_change
from holdfast.common.migration.findings import Finding

_ROTATED = ("password", "rsa_private_key", "last_vault_rotation", "ttl")
_VOLATILE: Mapping[str, Sequence[str]] = {
    "database static role": _ROTATED,
    "entity": ("aliases", "group_ids"),
    "group": ("member_entity_ids",),
    "ldap static role": _ROTATED,
    "pki certificate": (),
    "pki revocation": (),
    "secret ID": ("secret_id_num_uses",),
    "token": ("identity_policies",),
    "transit key": ("keys", "latest_version"),
}
"""The kinds of objects that come and go, each with the properties that logins, requests or schedules change."""


def without_traffic(live: Result, changes: Sequence[Finding], mounts: Sequence[str]) -> Iterator[Finding]:
    """Yield the differences with the running Vault that its changes do not explain. mounts: their full paths."""
    longest_first = sorted(mounts, key=len, reverse=True)

    def find_mount(name: str) -> str:
        return next((mount for mount in longest_first if name.startswith(mount)), "")

    changed = {(change.kind, change.name) for change in changes}
    written = {find_mount(change.name) for change in changes} - {""}
    has_identity_changes = any(mount.endswith("identity/") for mount in written)
    for item in live.differences:  # tokens precede their capabilities
        key = ("token" if item.kind == "capabilities" else item.kind, item.name)
        if key in changed:
            continue
        values = live.values.get((item.kind, item.name))
        is_written = has_identity_changes if item.kind == "token" else find_mount(item.name) in written
        if values is None or item.kind not in _VOLATILE or not is_written:
            yield item
        elif remaining := {name: line for name, line in values.items() if name not in _VOLATILE[item.kind]}:
            yield describe_change(item.kind, item.name, remaining)
        else:
            changed.add(key)
