"""Decides whether a template can reverse what it, or an earlier template, has encoded. No I/O.

FF1 has no integrity check: it decrypts any text of its alphabet. A wrong result can therefore only be prevented.
"""

from __future__ import annotations

import functools
from collections.abc import Iterator
from itertools import pairwise

from holdfast.engines.transform.layouts import find_layout
from holdfast.engines.transform.patterns import TOKEN, matches, matches_none
from holdfast.engines.transform.templates import compile_pattern, referenced_groups


def decodes_alike(before: str, after: str, alphabet: str) -> bool:
    """Return whether two patterns are sure to decode each value that both match to the same result.

    This must be transitive, because a value may have been encoded several changes ago.
    """
    if _normalize(before) == _normalize(after):
        return True
    if _captures_alphabet(before, alphabet) and _captures_alphabet(after, alphabet):
        return True
    layout = find_layout(before, alphabet)
    return layout is not None and layout == find_layout(after, alphabet)


def keeps_groups(pattern: str, encode_format: str) -> bool:
    """Return whether a format has each capture group once, in the pattern's order."""
    return referenced_groups(pattern, encode_format) == list(range(1, compile_pattern(pattern).groups + 1))


def find_format_problem(pattern: str, encode_format: str, alphabet: str) -> str:
    """Return why values in this format may not decode to their originals, or ""."""
    if not encode_format:
        return ""
    if not keeps_groups(pattern, encode_format):
        return "encode_format does not have each capture group once, in the pattern's order"
    if has_uncaptured_data(pattern, alphabet):
        return "encode_format discards the data that the pattern matches outside its capture groups"
    return ""


@functools.lru_cache(maxsize=64)
def has_uncaptured_data(pattern: str, alphabet: str) -> bool:
    """Return whether a class outside the capture groups matches several characters of the alphabet."""
    classes = {text for text, is_captured in _characters(pattern) if not is_captured}
    return any(matches(f"(?s:.*){text}(?s:.*){text}(?s:.*)", alphabet) is not False for text in classes)


def _captures_alphabet(pattern: str, alphabet: str) -> bool:
    """Return whether the groups accept the whole alphabet at each position, and nothing outside them accepts any of it.

    Such a pattern encrypts exactly those characters of a value that are in the alphabet, without cycle walking.
    """
    kinds = [token.lastgroup for token in TOKEN.finditer(pattern)]
    if {"unknown", "flagged_open"} & set(kinds):
        return False
    if ("close", "repeat") in pairwise(kinds):  # a repeated group captures only its last match
        return False
    return all(
        matches(f"{text}*", alphabet) if is_captured else matches_none(text, alphabet)
        for text, is_captured in set(_characters(pattern))
    )


def _characters(pattern: str) -> Iterator[tuple[str, bool]]:
    """Yield each literal and class, and whether it is in a capture group."""
    enclosing = []
    for token in TOKEN.finditer(pattern):
        match token.lastgroup:
            case "capture" | "open" | "flagged_open":
                enclosing.append(token.lastgroup)
            case "close":
                del enclosing[-1:]
            case "character":
                yield token[0], "capture" in enclosing


def _normalize(pattern: str) -> str:
    """Return a pattern without its group names and outer anchors, which do not affect a match of the whole value."""
    tokens = ["(" if token["capture"] else token[0] for token in TOKEN.finditer(pattern)]
    if tokens[0] in ("^", r"\A"):
        del tokens[0]
    if tokens[-1] in ("$", r"\z"):
        del tokens[-1]
    return "".join(tokens)
