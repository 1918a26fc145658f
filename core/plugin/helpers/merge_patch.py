"""The parameters of a patch, which follow JSON merge patch (RFC 7396): null resets, and a map is merged."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.core.plugin.fields import Field, NullMap, Object, empty_value, initial_value


@dataclass(frozen=True, kw_only=True)
class MergedMap(Object):
    """A map in which null removes a key. In a patch, null in place of the map removes all keys, in both modes."""


def nulls_as_resets(data: Mapping[str, Any], declared: Mapping[str, Field]) -> dict[str, Any]:
    """Return a patch's parameters with each null replaced by the value that resets the parameter."""
    return {
        name: _reset_value(declared[name]) if value is None and name in declared else value
        for name, value in data.items()
    }


def _reset_value(field: Field) -> Any:
    if isinstance(field, MergedMap):
        return NullMap()
    if field.required or field.secret or isinstance(field.unwrapped(), Object):
        return None  # not a setting: a secret's data, or the options of the request
    initial = initial_value(field)
    return empty_value(field) if initial is None else initial


def merge_map(stored: Mapping[str, str], patch: Mapping[str, str | None]) -> dict[str, str]:
    """Return a map after applying the parsed value of a `MergedMap`."""
    if isinstance(patch, NullMap):
        return {}
    return {key: value for key, value in {**stored, **patch}.items() if value is not None}
