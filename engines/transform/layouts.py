r"""Describes which characters of a value a pattern encrypts, regardless of its separators and spelling. No I/O.

With digits as the alphabet, `(\d{6})-(\d{6})-\d{4}` and `^([0-9]{9,15}) ?\d{4}$` have the same layout: any number of
encrypted digits, then four clear ones. A layout assigns each alphabet character of a value to one run, so it
determines both the text that is encrypted and the results that cycle walking accepts.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from itertools import groupby, pairwise
from typing import NamedTuple

from holdfast.engines.transform.patterns import TOKEN, matches, matches_none

_ASCII = tuple(map(chr, range(128)))
_BEYOND_ASCII = re.compile(r"\A\.|\^|\\[DSWpPx0-7]|[^\x00-\x7f]")
"""Occurs in every class that can match other characters than ASCII."""


class Run(NamedTuple):
    """Consecutive alphabet characters that a pattern treats alike."""

    characters: frozenset[str]
    is_encrypted: bool
    length: int | None
    """None if it follows from the value."""


@dataclass(kw_only=True)
class _Element:
    """A literal or class that matches characters of the alphabet, with its repetition."""

    characters: frozenset[str]
    group: int
    """Identifies its capture group; 0 if it has none."""
    length: int | None = 1
    is_optional: bool = False


def find_layout(pattern: str, alphabet: str) -> tuple[Run, ...] | None:
    """Return a pattern's layout, or None if its separators, alternatives or flags may decide what is encrypted."""
    elements = _parse(pattern, alphabet)
    if not elements:
        return None
    runs = []
    for (characters, is_encrypted), members in groupby(elements, lambda one: (one.characters, one.group > 0)):
        lengths = [member.length for member in members]
        runs.append(Run(characters, is_encrypted, None if None in lengths else sum(filter(None, lengths))))
    if _is_self_delimiting(elements, runs):
        return tuple(run._replace(length=None) for run in runs)
    variable = sum(run.length is None for run in runs)
    if variable == 0:  # one length is redundant, and omitting it lets that run grow
        longest = max(range(len(runs)), key=lambda at: (runs[at].is_encrypted, runs[at].length or 0))
        runs[longest] = runs[longest]._replace(length=None)
    return tuple(runs) if variable <= 1 else None


def _is_self_delimiting(elements: list[_Element], runs: list[Run]) -> bool:
    """Return whether the characters show where each run ends, and encryption cannot move such an end."""
    if any(element.is_optional for element in elements):
        return False
    if any(
        left.group == right.group != 0 and left.characters != right.characters for left, right in pairwise(elements)
    ):
        return False
    return all(left.characters.isdisjoint(right.characters) for left, right in pairwise(runs))


def _parse(pattern: str, alphabet: str) -> list[_Element] | None:
    """Return a pattern's elements, or None unless it is a plain sequence of them with separators in between."""
    tokens = list(TOKEN.finditer(pattern))
    classes = {token[0] for token in tokens if token["character"]}
    separators = {text for text in classes if matches_none(text, alphabet)}
    accepted = {text: frozenset(one for one in _ASCII if matches(text, one)) for text in classes}
    separating = {one for text in separators for one in accepted[text]}
    elements: list[_Element] = []
    group = 0
    depth = 0  # of groups that do not capture, which may contain only separators
    follows_element = False
    follows_group = False
    for token in tokens:
        text = token[0]
        is_element = text in classes and text not in separators
        is_repeat = bool(token["repeat"]) or text == "?"
        closes_group = text == ")" and not depth
        if token["unknown"] or token["flagged_open"] or (is_repeat and follows_group) or (text == "|" and not depth):
            return None
        if (group and text in separators) or (token["capture"] and (group or depth)):
            return None
        if is_element:
            others = accepted[text].difference(alphabet)
            if depth or _BEYOND_ASCII.search(text) or (others & separating if group else others):
                return None
            elements.append(_Element(characters=accepted[text] - others, group=group))
        elif is_repeat and follows_element:
            count = text.strip("{}")
            elements[-1].length = int(count) if count.isdecimal() else None
            elements[-1].is_optional = count.startswith(("?", "*", "0"))
        elif token["capture"] or closes_group:
            group = 0 if closes_group else token.end()
        else:
            depth += (text == "(?:") - (text == ")")
        follows_element = is_element
        follows_group = closes_group
    return elements
