"""The state of password rotations: a static account's password and schedule, and Vault's write-ahead log.

Vault logs a new password before it sets it. An entry that remains may therefore hold the password that is in effect.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields, format_time, parse_time
from holdfast.client.migration.snapshot.scope import Scope

STATIC_ROTATION, ROOT_ROTATION = "staticRotationKey", "rotateRootWALKey"
"""The types of log entries."""

LogEntries = Sequence[Mapping[str, Any]]


def read_log(scope: Scope, entry_type: str) -> LogEntries:
    """Return the data of a mount's log entries of one type, newest first. Other entries remain unclaimed."""
    entries = []
    for name in scope.records.names("wal/"):
        with scope.translating("pending rotation", name):
            if scope.records.peek.json(f"wal/{name}")["type"] == entry_type:
                entry = scope.records.json(f"wal/{name}")
                entries.append((int(entry["created_at"]), dict(entry["data"])))
    return [data for _, data in sorted(entries, key=lambda entry: -entry[0])]


def convert_static_account(name: str, account: Fields, log: LogEntries) -> Fields:
    """Copy a static role's account, password and rotation times, with the password of an unfinished rotation."""
    account.copy("username", "password").seconds("rotation_period")
    account.convert(format_time, last_rotation="last_vault_rotation", next_rotation="next_vault_rotation")
    rotated = parse_time(account.take("last_vault_rotation"))
    for entry in log:
        if entry.get("role_name") != name or entry.get("username") != account.take("username"):
            continue
        logged = parse_time(entry.get("last_vault_rotation"))
        if rotated is None or (logged is not None and logged >= rotated):  # otherwise a later rotation succeeded
            account.parameters["next_password"] = entry.get("new_password", "")
            break
    return account
