"""The events of Vault's event stream, derived from a record before and after each write.

A cache must be able to follow them. So whenever the response of `data/NAME` changes, an event has that path, and
whenever a version becomes readable or unreadable, an event lists it.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime

import msgspec

from holdfast.core.watch.events import VALUE_CHANGED, MountEvent
from holdfast.engines.kv.attribution import last_operation
from holdfast.engines.kv.records import CONFIG, decode_secret
from holdfast.engines.kv.secret import Secret

_VERSIONS_PER_EVENT = 1000
"""Vault's clients reject a message above 32 KiB."""

_VERSION_LISTS = {"destroy": "destroyed_versions", "delete": "deleted_versions", "undelete": "undeleted_versions"}

_OPERATIONS = (
    "data-write",
    "data-patch",
    "data-delete",
    *_VERSION_LISTS,
    "metadata-write",
    "metadata-delete",
    "config-write",
)

_SET_BY_WRITES = frozenset(
    (
        "id",
        "created",
        "updated",
        "changed",
        "newest",
        "oldest",
        "versions",
        "stages",
        "promised",
        "attribution",
        "moves",
        "moves_since",
    )
)
"""The fields of `Secret` whose change is not reported beside that of a version."""

_SETTINGS = tuple(name for name in Secret.__struct_fields__ if name not in _SET_BY_WRITES)


class SecretEvents:
    """Implements `Describer` for both versions of the engine."""

    engine = "kv"
    event_types: Sequence[str] = ("kv-v1/write", "kv-v1/delete", *(f"kv-v2/{name}" for name in _OPERATIONS))
    folders: Sequence[str] = ("meta", CONFIG)

    def version(self, options: Mapping[str, str]) -> str:
        return "1" if options.get("version") == "1" else "2"

    def describe(
        self, version: str, record: str, before: bytes | None, after: bytes | None, now: datetime
    ) -> Sequence[MountEvent]:
        if record == CONFIG:
            return [MountEvent(type="kv-v2/config-write", path=CONFIG, data_path=CONFIG)]
        name = record.partition("/")[2]
        if version == "1":
            details = {VALUE_CHANGED: "true"}
            if after is None:
                return [MountEvent(type="kv-v1/delete", path=name, details=details)]
            return [MountEvent(type="kv-v1/write", path=name, data_path=name, details=details)]
        old = decode_secret(before)
        new = decode_secret(after)
        if old is not None and new is not None and old.id not in ("", new.id):  # replaced by another secret
            return [*_Change(name, old, None, now).describe(), *_Change(name, None, new, now).describe()]
        return list(_Change(name, old, new, now).describe())


class _Change:
    """One write of a versioned secret's metadata."""

    def __init__(self, name: str, before: Secret | None, after: Secret | None, now: datetime) -> None:
        self._name = name
        self._before = before
        self._after = after
        self._was_readable = _find_readable(before, now)
        self._is_readable = _find_readable(after, now)
        self._was_served = _find_served(before, self._was_readable)
        self._is_served = _find_served(after, self._is_readable)
        self._numbers: dict[str, str] = {}
        if after is not None:
            self._numbers = {"current_version": str(after.current), "oldest_version": str(after.oldest)}

    def describe(self) -> Iterator[MountEvent]:
        """Yield at least one event. The lists of versions come first, because a cache reads again afterwards."""
        events = [*self._describe_versions()]
        if operation := self._find_data_operation():
            data_route = "" if operation == "data-delete" else "data"
            events.append(self._event(operation, "data", data_route, self._describe_value()))
        yield from events
        if self._after is None or (self._after.deleted and not (self._before and self._before.deleted)):
            yield self._event("metadata-delete", "metadata")
        elif not events or self._has_new_settings():
            yield self._event("metadata-write", "metadata", "metadata")
        if not operation and self._changes_response():
            yield self._event("metadata-write", "data", "data")

    def _describe_versions(self) -> Iterator[MountEvent]:
        changed: dict[str, list[int]] = {operation: [] for operation in _VERSION_LISTS}
        for number, old in ({} if self._before is None else self._before.versions).items():
            new = None if self._after is None else self._after.versions.get(number)
            is_readable = number in self._is_readable
            if old.destroyed:
                continue
            if new is None or new.destroyed:
                changed["destroy"].append(number)
            elif new.deletion != old.deletion or is_readable != (number in self._was_readable):
                changed["undelete" if is_readable else "delete"].append(number)
        for operation, numbers in changed.items():
            numbers.sort()
            for start in range(0, len(numbers), _VERSIONS_PER_EVENT):
                listed = msgspec.json.encode(numbers[start : start + _VERSIONS_PER_EVENT]).decode()
                data_route = "data" if operation == "undelete" else ""
                yield self._event(operation, operation, data_route, {_VERSION_LISTS[operation]: listed})

    def _find_data_operation(self) -> str:
        """Return the operation that changed the value; empty if it is the same and no version was added."""
        if self._after is not None and self._find_added() is not None:
            return "data-patch" if last_operation(self._after) == "patch" else "data-write"
        if self._is_served == self._was_served:
            return ""
        return "data-delete" if self._is_served is None else "data-write"

    def _find_added(self) -> int | None:
        """Return the number of the newest version, if this write added it."""
        newest = 0 if self._before is None else self._before.newest
        return self._after.newest if self._after is not None and self._after.newest > newest else None

    def _describe_value(self) -> dict[str, str]:
        details = {VALUE_CHANGED: "false" if self._is_served == self._was_served else "true"}
        if (added := self._find_added()) is not None:
            details["added_version"] = str(added)
        return details

    def _has_new_settings(self) -> bool:
        if self._before is None or self._after is None:
            return False
        return any(getattr(self._before, name) != getattr(self._after, name) for name in _SETTINGS)

    def _changes_response(self) -> bool:
        """Return whether a read of the same version can now give another response, or be denied."""
        before = self._before
        after = self._after
        if before is None or after is None:
            return False
        if before.guarded or after.guarded:
            return True
        if after.current not in self._is_readable:
            return False
        return before.custom_metadata != after.custom_metadata or before.version(0) != after.version(0)

    def _event(
        self, operation: str, route: str, data_route: str = "", details: Mapping[str, str] | None = None
    ) -> MountEvent:
        return MountEvent(
            type=f"kv-v2/{operation}",
            path=f"{route}/{self._name}",
            data_path=data_route and f"{data_route}/{self._name}",
            details={**self._numbers, **(details or {})},
        )


def _find_served(secret: Secret | None, readable: set[int]) -> int | None:
    """Return the number of the version that a read returns."""
    return secret.current if secret is not None and secret.current in readable else None


def _find_readable(secret: Secret | None, now: datetime) -> set[int]:
    if secret is None:
        return set()
    now = max(now, secret.changed or secret.updated)  # the writer's clock may be ahead of this node's
    enabled = (number for number, version in secret.versions.items() if not version.attributes.disabled)
    return {number for number in enabled if secret.readable(number, now)}
