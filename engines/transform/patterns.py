"""Splits a template's pattern into its elements, and asks RE2 what each of them matches."""

import re

from holdfast.engines.transform.templates import compile_pattern
from holdfast.proto.errors import InvalidArgument

TOKEN = re.compile(
    r"""
      (?P<capture> \( (?: \?P?<\w+> | (?!\?) ) )
    | (?P<open> \(\?: )
    | (?P<flagged_open> \(\?[-\w]+: )
    | (?P<close> \) )
    | (?P<repeat> [*+] | \{(?!0\d)\d+(?:,(?!0\d)\d*)?\} )
    | (?P<structure> [?|^$] | \\[Az] )
    | (?P<unknown> \(\?[-\w]*\) | \\Q.*?(?:\\E|\Z) | \\[bBC] | \\[0-7]+ )
    | (?P<character> \[\^?\]?(?:\[:\^?\w+:\]|\\.|[^\]\\])*+\] | \\[pPx]\{[^}]*\} | \\x.. | \\[pP]. | \\. | . )
    """,
    re.VERBOSE | re.DOTALL | re.ASCII,
)
"""The elements of a valid RE2 pattern. A `character` is a literal or a class."""


def matches(pattern: str, text: str) -> bool | None:
    """Return whether a pattern matches the whole text, or None if it cannot be compiled."""
    try:
        return compile_pattern(f"(){pattern}").fullmatch(text) is not None
    except InvalidArgument:
        return None
