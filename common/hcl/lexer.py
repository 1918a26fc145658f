"""Splits HCL into tokens, for the parser and for the policy formatter."""

from __future__ import annotations

import bisect
import re
from collections.abc import Iterator
from typing import Never

from holdfast.proto.errors import InvalidArgument

Token = tuple[str, str, int]
"""Kind, source text and offset. The kinds are the groups of `_TOKEN`; the end of the text has the kind "nothing"."""

# All repetitions are possessive, so matching takes linear time. The alternative `(?!)` never matches: it works around a
# bug before Python 3.11.5, where a possessive repetition resumed at the end of its last, failed attempt.
_COMMENT = re.compile(r"\#[^\n]*+|//[^\n]*+|/\*(?:[^*]|\*(?!/)|(?!))*+\*/")
_TRIVIA = re.compile(rf"(?:[ \t\r\n\ufeff]++|{_COMMENT.pattern}|(?!))*+")
_TOKEN = re.compile(
    _TRIVIA.pattern
    + r"""
    (?: (?P<mark>[{}\[\]=:,])
      | (?P<string>"(?:[^"\\\n]|\\[^\n])*+")
      | (?P<number>0[0-7]++(?![A-Za-z0-9_.])
          |-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++|(?!))?+(?:[eE][+-]?[0-9]++|(?!))?+(?![A-Za-z0-9_.]))
      | (?P<name>[A-Za-z_][A-Za-z0-9_.-]*+)
      | (?P<document><<(?P<dash>-?)(?P<end>[A-Za-z0-9_]++)[ \t]*+\r?\n
          (?P<lines>(?:(?![ \t]*+(?P=end)[ \t\r]*+(?:\n|\Z))[^\n]*+\n|(?!))*+)
          (?P<indent>[ \t]*+)(?P=end)(?=[ \t\r]*+(?:\n|\Z)))
      | \Z(?P<nothing>)
    )""",
    re.VERBOSE,
)


class Misplaced(Exception):
    """What is wrong at an offset of the text. `located` makes of it what a caller gets."""

    def __init__(self, at: int, what: str) -> None:
        super().__init__(what)
        self.at = at
        self.what = what

    def located(self, text: str) -> InvalidArgument:
        """The error with its line and column, of the field "policy"."""
        line, column = Lines(text).place(self.at)
        return InvalidArgument(f"line {line}, column {column}: {self.what}", field="policy")


class Lines:
    """Where the lines of a text begin."""

    def __init__(self, text: str) -> None:
        self._ends = [found.start() for found in re.finditer("\n", text)]

    def place(self, at: int) -> tuple[int, int]:
        """The line and column of an offset, from 1."""
        before = bisect.bisect_left(self._ends, at)
        return before + 1, at - (self._ends[before - 1] if before else -1)


def refuse(at: int, what: str) -> Never:
    """Raise Misplaced for what stands at an offset."""
    raise Misplaced(at, what)


def tokenize(text: str) -> list[Token]:
    """Return the tokens of a text, without white space and comments. Raises Misplaced."""
    tokens: list[Token] = []
    at = 0
    match = _TOKEN.match
    while True:
        found = match(text, at)
        if found is None:
            _refuse_at(text, at)
        kind = str(found.lastgroup)
        tokens.append((kind, found[kind], found.start(kind)))
        if kind == "nothing":
            return tokens
        at = found.end()


def tokenize_with_comments(text: str) -> Iterator[Token]:
    """Yield the tokens of a text, including those of the kind "comment". Raises Misplaced."""
    end = 0
    for token in tokenize(text):
        _, source, at = token
        if at > end:
            yield from (("comment", comment[0], comment.start()) for comment in _COMMENT.finditer(text, end, at))
        yield token
        end = at + len(source)


def _refuse_at(text: str, at: int) -> Never:
    """Why no token begins here, once space and comments are passed."""
    if (space := _TRIVIA.match(text, at)) is not None:
        at = space.end()
    if text.startswith('"', at):
        refuse(at, "this string does not end on its line")
    if text.startswith("/*", at):
        refuse(at, "this comment does not end")
    if text.startswith("<<", at):
        refuse(at, "this here-document does not end: its mark stands alone on the last line")
    refuse(at, "this character has no meaning here")


def heredoc_value(token: Token) -> str:
    """What a here-document says. `<<-`: every line without the indentation of the mark, if every line has it."""
    _, source, at = token
    found = _TOKEN.match(source)
    assert found is not None
    lines, indent = found["lines"], found["indent"]
    if not found["dash"]:
        if indent:
            refuse(
                at + found.start("indent"),
                "the mark that ends a here-document is not indented, unless it began with <<-",
            )
        return lines
    parts = lines.split("\n")[:-1]
    if all(part.startswith(indent) for part in parts):
        return "".join(part.removeprefix(indent) + "\n" for part in parts)
    return lines
