"""Pure functions for templates: a pattern's capture groups are transformed, and the rest of a value is preserved.

As in Vault, patterns use RE2, so matching time is linear in the length of the value for any pattern.
"""

import functools
import re
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any

import re2

from holdfast.proto.errors import InvalidArgument

_STEPS_MAX = 200
"""The maximum number of times to re-encrypt a value until it matches its pattern (cycle walking)."""

_GROUP_REFERENCE = re.compile(r"\$(?:(\d+)|\{(\w+)\}|([A-Za-z_]\w*))")


@functools.lru_cache(maxsize=256)
def compile_pattern(pattern: str) -> Any:
    """Compile a pattern. Raise InvalidArgument if it is invalid or has no capture group."""
    options = re2.Options()
    options.log_errors = False
    options.max_mem = 1 << 20
    try:
        regex = re2.compile(pattern, options)
    except re2.error:
        raise InvalidArgument("pattern is not a valid RE2 regular expression", field="pattern") from None
    if not regex.groups:
        raise InvalidArgument(
            "pattern has no capture group: put the parts to transform in parentheses", field="pattern"
        )
    return regex


def extract_groups(pattern: str, value: str) -> tuple[Sequence[tuple[int, int]], str]:
    """Return the spans of the capture groups and their joined text. Raise InvalidArgument if there is no match."""
    match = compile_pattern(pattern).fullmatch(value)
    if match is None:
        raise InvalidArgument("the value does not match the template", field="value")
    spans = [match.span(number) for number in range(1, compile_pattern(pattern).groups + 1)]
    matched = [span for span in spans if span[0] >= 0]
    if any(after[0] < before[1] for before, after in pairwise(matched)):
        raise InvalidArgument("the pattern has nested capture groups: use (?: ) for the inner groups")
    return spans, "".join(value[begin:end] for begin, end in matched)


def matches_spans(pattern: str, value: str, spans: Sequence[tuple[int, int]]) -> bool:
    """Return whether the value matches the pattern with its capture groups at `spans`."""
    match = compile_pattern(pattern).fullmatch(value)
    return match is not None and all(match.span(number) == span for number, span in enumerate(spans, 1))


def replace_groups(value: str, spans: Sequence[tuple[int, int]], text: str) -> tuple[str, list[str]]:
    """Replace the capture groups with `text`, which has their total length. Return the new value and its groups."""
    whole, groups, at, taken = [], [], 0, 0
    for begin, end in spans:
        if begin < 0:
            groups.append("")
            continue
        groups.append(text[taken : taken + end - begin])
        whole += [value[at:begin], groups[-1]]
        at, taken = end, taken + end - begin
    return "".join([*whole, value[at:]]), groups


def cycle_walk(
    pattern: str, value: str, spans: Sequence[tuple[int, int]], text: str, step: Callable[[str], str]
) -> tuple[str, list[str]]:
    """Apply `step` to the capture groups, and return the new value and its groups.

    The pattern may be stricter than the alphabet (no leading zero, for example), so repeat the step until the pattern
    matches (cycle walking). This ensures that every encoded value can be decoded.
    """
    for _ in range(_STEPS_MAX):
        text = step(text)
        whole, groups = replace_groups(value, spans, text)
        if matches_spans(pattern, whole, spans):
            return whole, groups
    raise InvalidArgument(
        "the template's pattern matches too few strings of its alphabet: use an alphabet of only the"
        " characters that the pattern matches"
    )


def expand_format(pattern: str, format_: str, groups: Sequence[str]) -> str:
    """Expand $1, ${1} and ${name} in a format. Raise InvalidArgument for an unknown group."""
    return _GROUP_REFERENCE.sub(lambda reference: groups[_group_number(pattern, reference) - 1], format_)


def referenced_groups(pattern: str, format_: str) -> list[int]:
    """Return the numbers of the groups in a format, in its order."""
    return [_group_number(pattern, reference) for reference in _GROUP_REFERENCE.finditer(format_)]


def _group_number(pattern: str, reference: re.Match[str]) -> int:
    regex = compile_pattern(pattern)
    name = reference[1] or reference[2] or reference[3]
    number: int = int(name) if name.isdecimal() else regex.groupindex.get(name, 0)
    if not 0 < number <= regex.groups:
        raise InvalidArgument("the format refers to a capture group that the pattern does not have", field="format")
    return number


def check_formats(pattern: str, formats: Sequence[str]) -> None:
    """Raise InvalidArgument if the pattern is invalid or a format refers to an unknown group."""
    groups = [""] * compile_pattern(pattern).groups
    for format_ in formats:
        expand_format(pattern, format_, groups)
