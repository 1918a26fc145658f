"""Generates values that match a template's pattern. The same pattern always gives the same values. No I/O."""

import functools
import hashlib
import itertools
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from string import printable

from holdfast.engines.transform.patterns import TOKEN, matches
from holdfast.engines.transform.records import Encoding
from holdfast.engines.transform.templates import compile_pattern

_ATTEMPTS = 24
_LENGTH_MAX = 256
_CANDIDATES_MAX = 128
"""How many characters of an alphabet are tried in each class."""

_REPEATS = {"?": "0,1", "*": "0,", "+": "1,"}
_OPEN_REPEATS = 12
"""How far a repetition without a maximum may exceed its minimum."""


@dataclass
class _Group:
    is_captured: bool
    alternatives: list[list[str]] = field(default_factory=lambda: [[]])


def generate_examples(encoding: Encoding) -> Iterator[str]:
    """Yield matching values. There may be none, because flags and assertions are ignored while generating."""
    counter = itertools.count()

    def draw(limit: int) -> int:
        return int.from_bytes(hashlib.sha256(str(next(counter)).encode()).digest()) % limit

    @functools.cache
    def find_members(character_class: str, *, is_captured: bool) -> list[str]:
        candidates = encoding.alphabet[:_CANDIDATES_MAX] + ("" if is_captured else printable + character_class)
        return [one for one in candidates if matches(character_class, one)] or [""]

    for _ in range(_ATTEMPTS):
        value = _build_match(encoding.pattern, draw, find_members)
        if compile_pattern(encoding.pattern).fullmatch(value):
            yield value


def _build_match(pattern: str, draw: Callable[[int], int], find_members: Callable[..., list[str]]) -> str:
    groups = [_Group(is_captured=False)]
    repeatable: list[str] = []  # the texts that the previous element can have
    for token in TOKEN.finditer(f"(?:{pattern})"):
        group = groups[-1]
        choices: list[str] = []
        if token.lastgroup in ("capture", "open", "flagged_open"):
            groups.append(_Group(is_captured=group.is_captured or bool(token["capture"])))
        elif token["close"] and len(groups) > 1:
            choices = ["".join(parts)[:_LENGTH_MAX] for parts in groups.pop().alternatives]
        elif token["character"]:
            choices = find_members(token[0], is_captured=group.is_captured)
        elif token[0] == "|":
            group.alternatives.append([])
        elif repeatable and (token["repeat"] or token[0] == "?"):
            count = _draw_count(token[0], draw)
            group.alternatives[-1][-1] = "".join(repeatable[draw(len(repeatable))] for _ in range(count))
        if choices:
            groups[-1].alternatives[-1].append(choices[draw(len(choices))])
        repeatable = choices
    return "".join(groups[0].alternatives[0])


def _draw_count(repeat: str, draw: Callable[[int], int]) -> int:
    bounds = _REPEATS.get(repeat, repeat.strip("{}")).split(",")
    least = int(bounds[0])
    most = int(bounds[-1] or least + _OPEN_REPEATS)
    return min(least + draw(max(0, most - least) + 1), _LENGTH_MAX)
