"""Converts the fields of a stored JSON object to API parameters, and detects the fields that nothing converted."""

from collections import defaultdict
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any, Self

from holdfast.client.migration.snapshot.errors import MalformedRecord, Unsupported

_ZERO_TIME = "0001-01-01T00:00:00Z"


def is_set(value: Any) -> bool:
    """Return whether a stored value differs from Go's zero value, at any depth of an object."""
    if isinstance(value, dict):
        return any(map(is_set, value.values()))
    return bool(value) and value != _ZERO_TIME


def to_seconds(nanoseconds: int) -> int:
    """Convert a stored duration to whole seconds, rounding up, because zero usually means "unlimited"."""
    return -(-nanoseconds // 1_000_000_000)


def parse_time(text: str | None) -> datetime | None:
    """Parse a stored time, truncated to microseconds. Return None for Go's zero time, which means "never"."""
    if not text or text.startswith("0001-01-01"):
        return None
    try:
        return datetime.fromisoformat(text).astimezone(UTC)
    except ValueError:
        raise MalformedRecord("the record has an invalid time") from None


def format_time(text: str | None) -> str | None:
    """Convert a stored time to RFC 3339 in UTC, or to None for Go's zero time."""
    moment = parse_time(text)
    return None if moment is None else moment.isoformat()


def _fold(name: str) -> str:
    return name.replace("_", "").lower()


_CONVERSIONS: Mapping[str, Callable[[Any], Any]] = {
    "value": lambda value: value,
    "flag": lambda value: value,
    "nonzero": lambda value: value or None,
    "duration": lambda value: (value or None) if isinstance(value, str) else to_seconds(value),
}
"""Converts a stored value to a parameter of each kind. A duration is stored as written, or in nanoseconds."""


class Fields:
    """Builds parameters from a stored object. Every field that is set must be declared, copied, taken or ignored.

    declared: the kind of each parameter of the target path (`declared.py`). `finish` copies the remaining fields that
    have a parameter's name, in Go's spelling or the API's, so a translator names only the exceptions.

    In `copy`, `seconds` and `convert`, a positional name is both the stored field and the parameter, and a keyword
    argument is `parameter="stored_field"`. Absent and null fields are omitted.

        scope.fields("role/web", "roles/*").copy(domains="domains_list").seconds(ttl="ttl_duration").finish()
    """

    def __init__(self, stored: Mapping[str, Any], declared: Mapping[str, str] | None = None) -> None:
        if not isinstance(stored, Mapping):
            raise MalformedRecord("the record is not a JSON object")
        self._remaining = dict(stored)
        self._stored = stored
        self._unused = dict(stored)
        self._declared = declared or {}
        self.parameters: dict[str, Any] = {}

    def fill(self, values: Mapping[str, Any]) -> Self:
        """Add the fields that the record lacks in every spelling, or has as null."""
        present = {_fold(name) for name, value in self._stored.items() if value is not None}
        missing = {name: value for name, value in values.items() if _fold(name) not in present}
        self._stored = {**self._stored, **missing}
        self._remaining |= missing
        self._unused |= missing
        return self

    def take(self, name: str, default: Any = None) -> Any:
        """Return a field, or `default` if it is absent or null, and mark it as handled.

        If it is set and has the name of a declared parameter, `finish` still copies it, unless it is ignored.
        """
        self._remaining.pop(name, None)
        value = self._stored.get(name)
        return default if value is None else value

    def convert(self, function: Callable[[Any], Any], /, *names: str, **renamed: str) -> Self:
        """Copy fields through a function. A result of None is omitted."""
        for parameter, name in ({name: name for name in names} | renamed).items():
            if (value := self.take(name)) is not None and (converted := function(value)) is not None:
                self.parameters[parameter] = converted
            self.ignore(name)
        return self

    def copy(self, /, *names: str, **renamed: str) -> Self:
        """Copy fields unchanged, including false, 0 and ""."""
        return self.convert(lambda value: value, *names, **renamed)

    def copy_if_set(self, /, *names: str, **renamed: str) -> Self:
        """Copy the fields that do not have Go's zero value."""
        return self.convert(lambda value: value if value and value != _ZERO_TIME else None, *names, **renamed)

    def copy_if_written(self, /, *names: str, **renamed: str) -> Self:
        """Like `copy_if_set`, but also copy empty lists and maps, which a read tells from null."""
        return self.convert(lambda value: value if value or value in ([], {}) else None, *names, **renamed)

    def seconds(self, /, *names: str, **renamed: str) -> Self:
        """Copy durations, converting nanoseconds to seconds."""
        return self.convert(to_seconds, *names, **renamed)

    def ignore(self, *names: str) -> Self:
        """Declare fields irrelevant."""
        for name in names:
            self._remaining.pop(name, None)
            self._unused.pop(name, None)
        return self

    def finish(self, *, absent_flags: bool | None = None) -> dict[str, Any]:
        """Copy the declared fields and return the parameters. Raises Unsupported if another field is still set.

        absent_flags: the value of the declared flags that are not stored, instead of their defaults.
        """
        spellings = defaultdict[str, list[str]](list)
        for name, value in self._unused.items():
            if name in self._remaining or is_set(value):
                spellings[_fold(name)].append(name)
        for parameter, kind in self._declared.items():
            if parameter not in self.parameters and (names := spellings.get(_fold(parameter))):
                self.convert(_CONVERSIONS[kind], **{parameter: self._choose(parameter, names)})
            if kind == "flag" and absent_flags is not None:
                self.parameters.setdefault(parameter, absent_flags)
        if unknown := sorted(name for name, value in self._remaining.items() if is_set(value)):
            raise Unsupported(f"Holdfast cannot import these settings: {', '.join(unknown)}")
        return self.parameters

    def _choose(self, parameter: str, names: list[str]) -> str:
        """Return the spelling that holds a parameter's value. Raises Unsupported if several are set."""
        chosen, *others = [name for name in names if is_set(self._stored[name])] or names[:1]
        if others:
            raise Unsupported(f"several settings could be {parameter}: {', '.join(sorted(names))}")
        return chosen
