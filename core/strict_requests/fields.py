"""The parameter type of the filters whose emptiness is a doubtful spelling."""

from dataclasses import dataclass
from typing import Any

from holdfast.core.plugin import IfEmpty, Texts


@dataclass(frozen=True, kw_only=True)
class FilterTexts(Texts):
    """A filter that a list of empty entries clears, unless `strict_requests` rejects that. See `without_blank`."""

    if_empty: IfEmpty | None = IfEmpty.EVERYTHING
    keeps_blank: bool = True

    def check_blank(self, value: Any, name: str) -> bool:
        """An entry that consists of spaces stays an entry, which matches nothing."""
        has_entry = isinstance(value, list | tuple) and any(value)
        return not has_entry and super().check_blank(value, name)


def without_blank(entries: tuple[str, ...]) -> tuple[str, ...]:
    """Return the entries of a parsed filter that `find_doubt` has let pass."""
    return tuple(entry for entry in entries if entry)
