"""Lets cached values share their equal parts, such as the policy names and metadata of all tokens of one role."""

from collections.abc import Hashable
from typing import Any

VALUES_MAX = 16_384
"""The number of values that are remembered. A full table starts again, so values that never repeat cannot keep it.

The tokens of a role have about six values. A table that cannot hold those of all active roles shares almost nothing.
"""

CHARACTERS_MAX = 512
"""The maximum length of a remembered value's repr."""


class SharedValues:
    """Interns strings, bytes, integers, and tuples and dictionaries of strings. The table is dropped on sealing."""

    __slots__ = ("_known",)

    def __init__(self) -> None:
        self._known: dict[Hashable, Any] = {}

    def share[*Values](self, *values: *Values, kind: str = "") -> tuple[*Values]:
        """Return the values, each replaced by an equal one that was given before. None may be modified afterwards.

        kind: dictionaries are shared only within a kind, so that modifying one by mistake cannot change another kind.
        """
        known = self._known
        shared: list[Any] = []
        for value in values:
            key = (dict, kind, *value.items()) if isinstance(value, dict) else value
            if key not in known and len(repr(value)) <= CHARACTERS_MAX:
                if len(known) >= VALUES_MAX:
                    known.clear()
                known[key] = value
            shared.append(known.get(key, value))
        return tuple(shared)

    def __len__(self) -> int:
        return len(self._known)

    def __repr__(self) -> str:
        return f"<SharedValues of {len(self._known)}>"
