"""Compares the data of two secrets by key. Does no I/O.

The web UI has the same rules in ui/src/screens/secrets/comparison.ts, and a test compares the two.
"""

import enum
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from holdfast.common import json_codec


class Kind(enum.StrEnum):
    """How the second side differs from the first."""

    ADDED = "added"
    CHANGED = "changed"
    REMOVED = "removed"

    @property
    def sign(self) -> str:
        """The character that begins a line of the output."""
        return {Kind.ADDED: "+", Kind.CHANGED: "~", Kind.REMOVED: "-"}[self]


@dataclass(frozen=True)
class Mismatch:
    """One difference."""

    kind: Kind
    keys: tuple[str, ...] = ()
    """A key, after those of the objects that contain it. It is empty if one folder lacks a whole secret."""
    values: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """The key's value under "first" and "second", for each side that has it."""
    secret: str = ""
    """The secret's name below both folders, if folders are compared."""
    may_be_hidden: bool = False
    """The folder that lacks the secret denies reading it, so a list filter may only be hiding it."""


def compare_keys(
    first: Mapping[str, Any], second: Mapping[str, Any], above: tuple[str, ...] = ()
) -> Iterator[Mismatch]:
    """Yield the differences in the order of their keys. Objects that both sides have are compared key by key."""
    for key in sorted(first.keys() | second.keys()):
        keys = (*above, key)
        if key not in first:
            yield Mismatch(Kind.ADDED, keys, {"second": second[key]})
        elif key not in second:
            yield Mismatch(Kind.REMOVED, keys, {"first": first[key]})
        elif isinstance(first[key], dict) and isinstance(second[key], dict):
            yield from compare_keys(first[key], second[key], keys)
        elif not is_equal(first[key], second[key]):
            yield Mismatch(Kind.CHANGED, keys, {"first": first[key], "second": second[key]})


def is_equal(first: object, second: object) -> bool:
    """Compare JSON values as a program receives them: 1, 1.0 and true all differ. The order of keys does not count."""
    if isinstance(first, dict) and isinstance(second, dict):
        return first.keys() == second.keys() and all(is_equal(value, second[key]) for key, value in first.items())
    if isinstance(first, list) and isinstance(second, list):
        return len(first) == len(second) and all(map(is_equal, first, second, strict=True))
    return json_codec.dumps(first) == json_codec.dumps(second)
