"""The values that an unset variable leaves in a shell, Terraform, Helm or a template."""

import copy
from collections.abc import Sequence
from typing import Any

EMPTY: tuple[Any, ...] = ("", None)
"""Values without entries. Like `[]`, they may clear a parameter."""

BLANK: tuple[Any, ...] = (" ", ",", [""], [" "], [None])
"""Values whose entries are all blank."""

Location = Sequence[str | int]
"""The keys and list indexes that lead to a value in a document."""


def replaced(document: Any, location: Location, value: Any) -> Any:
    """Return a copy of a document with a value at a location. Missing objects are created."""
    result = parent = copy.deepcopy(document)
    for step in location[:-1]:
        parent = parent[step] if isinstance(step, int) else parent.setdefault(step, {})
    parent[location[-1]] = value
    return result


def find_locations(document: Any, location: Location = ()) -> list[Location]:
    """Return the location of every member and list entry in a document."""
    members = (
        document.items() if isinstance(document, dict) else enumerate(document) if isinstance(document, list) else ()
    )
    return [
        found for step, member in members for found in ((*location, step), *find_locations(member, (*location, step)))
    ]


def format_location(location: Location) -> str:
    """Return a location such as `api.listeners[0].bind`."""
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in location).removeprefix(".")
