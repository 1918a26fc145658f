"""A parameter of a patch that is merged into a stored map, as in a JSON merge patch (RFC 7396)."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.core.plugin.fields import Field, NullMap, Object


@dataclass(frozen=True, kw_only=True)
class MergedMap(Object):
    """A map in which null removes a key. In a patch, null in place of the map removes all keys, in both modes."""


def mark_cleared_maps(data: Mapping[str, Any], declared: Mapping[str, Field]) -> dict[str, Any]:
    """Return a patch's parameters with a `NullMap` for each `MergedMap` that is null, so that it is not omitted."""
    return {
        name: NullMap() if value is None and isinstance(declared.get(name), MergedMap) else value
        for name, value in data.items()
    }


def merge_map(stored: Mapping[str, str], patch: Mapping[str, str | None]) -> dict[str, str]:
    """Return a map after applying the parsed value of a `MergedMap`."""
    if isinstance(patch, NullMap):
        return {}
    return {key: value for key, value in {**stored, **patch}.items() if value is not None}
