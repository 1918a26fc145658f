"""Decides whether a template can reverse what it, or an earlier template, has encoded. No I/O.

FF1 has no integrity check: it decrypts any text of its alphabet. A wrong result can therefore only be prevented.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterator
from itertools import pairwise

from holdfast.engines.transform.templates import compile_pattern, referenced_groups
from holdfast.proto.errors import InvalidArgument

_TOKEN = re.compile(
    r"""
      (?P<capture> \( (?: \?P?<\w+> | (?!\?) ) )
    | (?P<open> \(\?: )
    | (?P<flagged_open> \(\?[-\w]+: )
    | (?P<close> \) )
    | (?P<repeat> [*+] | \{\d+(?:,\d*)?\} )
    | (?P<structure> [?|^$] | \\[Az] )
    | (?P<unknown> \(\?[-\w]*\) | \\Q.*?(?:\\E|\Z) | \\[bBC] | \\[0-7]+ )
    | (?P<character> \[\^?\]?(?:\[:\^?\w+:\]|\\.|[^\]\\])*+\] | \\[pPx]\{[^}]*\} | \\x.. | \\[pP]. | \\. | . )
    """,
    re.VERBOSE | re.DOTALL | re.ASCII,
)
"""The elements of a valid RE2 pattern. A `character` is a literal or a class."""


def decodes_alike(before: str, after: str, alphabet: str) -> bool:
    """Return whether two patterns are sure to decode each value that both match to the same result."""
    if _without_group_names(before) == _without_group_names(after):
        return True
    return _captures_alphabet(before, alphabet) and _captures_alphabet(after, alphabet)


def find_format_problem(pattern: str, encode_format: str, alphabet: str) -> str:
    """Return why values in this format may not decode to their originals, or ""."""
    if not encode_format:
        return ""
    if referenced_groups(pattern, encode_format) != list(range(1, compile_pattern(pattern).groups + 1)):
        return "encode_format does not have each capture group once, in the pattern's order"
    if has_uncaptured_data(pattern, alphabet):
        return "encode_format discards the data that the pattern matches outside its capture groups"
    return ""


@functools.lru_cache(maxsize=64)
def has_uncaptured_data(pattern: str, alphabet: str) -> bool:
    """Return whether a class outside the capture groups matches several characters of the alphabet."""
    classes = {text for text, is_captured in _characters(pattern) if not is_captured}
    return any(_matches(f"(?s:.*){text}(?s:.*){text}(?s:.*)", alphabet) is not False for text in classes)


def _captures_alphabet(pattern: str, alphabet: str) -> bool:
    """Return whether the groups accept the whole alphabet at each position, and nothing outside them accepts any of it.

    Such a pattern encrypts exactly those characters of a value that are in the alphabet, without cycle walking.
    """
    kinds = [token.lastgroup for token in _TOKEN.finditer(pattern)]
    if {"unknown", "flagged_open"} & set(kinds):
        return False
    if ("close", "repeat") in pairwise(kinds):  # a repeated group captures only its last match
        return False
    return all(
        _matches(f"{text}*", alphabet) if is_captured else _matches(f"(?s:.*){text}(?s:.*)", alphabet) is False
        for text, is_captured in set(_characters(pattern))
    )


def _characters(pattern: str) -> Iterator[tuple[str, bool]]:
    """Yield each literal and class, and whether it is in a capture group."""
    enclosing = []
    for token in _TOKEN.finditer(pattern):
        match token.lastgroup:
            case "capture" | "open" | "flagged_open":
                enclosing.append(token.lastgroup)
            case "close":
                del enclosing[-1:]
            case "character":
                yield token[0], "capture" in enclosing


def _without_group_names(pattern: str) -> str:
    return _TOKEN.sub(lambda token: "(" if token["capture"] else token[0], pattern)


def _matches(pattern: str, text: str) -> bool | None:
    """Return whether a pattern matches the whole text, or None if it cannot be compiled."""
    try:
        return compile_pattern(f"(){pattern}").fullmatch(text) is not None
    except InvalidArgument:
        return None
