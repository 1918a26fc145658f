"""Templates: the groups of a pattern are the part of a value that is transformed, and the rest stays. Pure.

Patterns are those of RE2, as Vault's: what matching costs grows with the value alone, whatever the pattern."""

from __future__ import annotations

import functools
import re
from collections.abc import Sequence
from itertools import pairwise
from typing import Any

import re2

from holdfast.proto.errors import InvalidArgument

_PLACE = re.compile(r"\$(?:(\d+)|\{(\w+)\}|([A-Za-z_]\w*))")


@functools.lru_cache(maxsize=256)
def compiled(pattern: str) -> Any:
    """A pattern with a group at least. Raises InvalidArgument."""
    options = re2.Options()
    options.log_errors = False
    options.max_mem = 1 << 20
    try:
        found = re2.compile(pattern, options)
    except re2.error:
        raise InvalidArgument("pattern is not a valid RE2 regular expression", field="pattern") from None
    if not found.groups:
        raise InvalidArgument(
            "pattern has no capture group: put the parts to transform in parentheses", field="pattern"
        )
    return found


def parts(pattern: str, value: str) -> tuple[Sequence[tuple[int, int]], str]:
    """Where the groups of a value are, and what is in them. Raises InvalidArgument for one that does not match."""
    match = compiled(pattern).fullmatch(value)
    if match is None:
        raise InvalidArgument("the value does not match the template", field="value")
    spans = [match.span(number) for number in range(1, compiled(pattern).groups + 1)]
    there = [span for span in spans if span[0] >= 0]
    if any(after[0] < before[1] for before, after in pairwise(there)):
        raise InvalidArgument("the pattern has nested capture groups: use (?: ) for the inner groups")
    return spans, "".join(value[begin:end] for begin, end in there)


def fits(pattern: str, value: str, spans: Sequence[tuple[int, int]]) -> bool:
    """Whether a value matches, with its groups where another one has them."""
    match = compiled(pattern).fullmatch(value)
    return match is not None and all(match.span(number) == span for number, span in enumerate(spans, 1))


def replaced(value: str, spans: Sequence[tuple[int, int]], text: str) -> tuple[str, list[str]]:
    """A value with other text in its groups, as long, and the groups alone."""
    whole, groups, at, taken = [], [], 0, 0
    for begin, end in spans:
        if begin < 0:
            groups.append("")
            continue
        groups.append(text[taken : taken + end - begin])
        whole += [value[at:begin], groups[-1]]
        at, taken = end, taken + end - begin
    return "".join([*whole, value[at:]]), groups


def formatted(pattern: str, format_: str, groups: Sequence[str]) -> str:
    """Groups as a format has them: $1, ${1} or ${name}. Raises InvalidArgument for one that is not there."""
    names = compiled(pattern).groupindex

    def group(found: re.Match[str]) -> str:
        name = found[1] or found[2] or found[3]
        number = int(name) if name.isdecimal() else names.get(name, 0)
        if not 0 < number <= len(groups):
            raise InvalidArgument("the format refers to a capture group that the pattern does not have", field="format")
        return groups[number - 1]

    return _PLACE.sub(group, format_)


def check_formats(pattern: str, formats: Sequence[str]) -> None:
    """Raise InvalidArgument for a pattern that is none, or a format that names a group too many."""
    groups = [""] * compiled(pattern).groups
    for format_ in formats:
        formatted(pattern, format_, groups)
