"""Finds stored names that differ from a given name only in the case of ASCII letters."""

from bisect import bisect_left
from collections.abc import Sequence

from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.names import sorted_names

SPELLINGS_MAX = 32
"""The maximum number of spellings that a search follows at each character of a name."""


async def find_spellings(view: StorageView, folder: str, name: str) -> list[str]:
    """Return the records below a folder whose path equals `name` in any letter case, or only `name` if it exists."""
    if await view.get(f"{folder}/{name}") is not None:
        return [name]
    *parents, last = name.split("/")
    paths = [""]
    for segment in (*(f"{parent}/" for parent in parents), last):
        paths = [
            path + spelling
            for path in paths
            for spelling in match_any_case(await sorted_names(view, f"{folder}/{path}".removesuffix("/")), segment)
        ][:SPELLINGS_MAX]
    return paths


def match_any_case(names: Sequence[str], wanted: str) -> list[str]:
    """Return the sorted `names` that equal `wanted` in any letter case, by a binary search for each character."""
    prefixes = [""]
    for character in wanted:
        cases = sorted({character.upper(), character.lower()}) if character.isascii() else [character]
        extended = (prefix + case for prefix in prefixes for case in cases)
        prefixes = [prefix for prefix in extended if _first_from(names, prefix).startswith(prefix)][:SPELLINGS_MAX]
    return [prefix for prefix in prefixes if _first_from(names, prefix) == prefix]


def _first_from(names: Sequence[str], start: str) -> str:
    index = bisect_left(names, start)
    return names[index] if index < len(names) else ""
