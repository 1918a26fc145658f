"""Splits HCL into tokens, for the parser and for the policy formatter."""

import bisect
import re
from collections.abc import Iterator
from typing import Never

from holdfast.proto.errors import InvalidArgument

Token = tuple[str, str, int]
"""Kind, source text and offset. The kinds are the groups of `_TOKEN`; the end of the text has the kind "nothing"."""

# All repetitions are possessive, so matching takes linear time.
_COMMENT = re.compile(r"\#[^\n]*+|//[^\n]*+|/\*(?:[^*]|\*(?!/))*+\*/")
_TRIVIA = re.compile(rf"(?:[ \t\r\n\ufeff]++|{_COMMENT.pattern})*+")
_TOKEN = re.compile(
    _TRIVIA.pattern
    + r"""
    (?: (?P<mark>[{}\[\]=:,])
      | (?P<string>"(?:[^"\\\n]|\\[^\n])*+")
      | (?P<number>0[0-7]++(?![A-Za-z0-9_.])
          |-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?+(?:[eE][+-]?[0-9]++)?+(?![A-Za-z0-9_.]))
      | (?P<name>[A-Za-z_][A-Za-z0-9_.-]*+)
      | (?P<document><<(?P<dash>-?)(?P<end>[A-Za-z0-9_]++)[ \t]*+\r?\n
          (?P<lines>(?:(?![ \t]*+(?P=end)[ \t\r]*+(?:\n|\Z))[^\n]*+\n)*+)
          (?P<indent>[ \t]*+)(?P=end)(?=[ \t\r]*+(?:\n|\Z)))
      | \Z(?P<nothing>)
    )""",
    re.VERBOSE,
)


class HclError(Exception):
    """An error at an offset of the text. `located` converts it to an API error."""

    def __init__(self, at: int, what: str) -> None:
        super().__init__(what)
        self.at = at
        self.what = what

    def located(self, text: str) -> InvalidArgument:
        """Return an InvalidArgument for the field "policy", with the line and column."""
        line, column = Lines(text).line_and_column(self.at)
        position = {"line": str(line), "column": str(column)}
        return InvalidArgument(f"line {line}, column {column}: {self.what}", field="policy", details=position)


class Lines:
    """Converts offsets in a text to lines and columns."""

    def __init__(self, text: str) -> None:
        self._ends = [found.start() for found in re.finditer("\n", text)]

    def line_and_column(self, at: int) -> tuple[int, int]:
        """Return the line and column of an offset, both counted from 1."""
        before = bisect.bisect_left(self._ends, at)
        return before + 1, at - (self._ends[before - 1] if before else -1)


def reject(at: int, what: str) -> Never:
    """Raise HclError with the message `what` for the offset `at` in the text."""
    raise HclError(at, what)


def tokenize(text: str) -> list[Token]:
    """Return the tokens of a text, without white space and comments. Raises HclError."""
    tokens: list[Token] = []
    at = 0
    match = _TOKEN.match
    while True:
        found = match(text, at)
        if found is None:
            _reject_at(text, at)
        kind = str(found.lastgroup)
        tokens.append((kind, found[kind], found.start(kind)))
        if kind == "nothing":
            return tokens
        at = found.end()


def tokenize_with_comments(text: str) -> Iterator[Token]:
    """Yield the tokens of a text, including those of the kind "comment". Raises HclError."""
    end = 0
    for token in tokenize(text):
        _, source, at = token
        if at > end:
            yield from (("comment", comment[0], comment.start()) for comment in _COMMENT.finditer(text, end, at))
        yield token
        end = at + len(source)


def _reject_at(text: str, at: int) -> Never:
    """Raise HclError explaining why the text at offset `at`, after white space and comments, is not a valid token."""
    if (space := _TRIVIA.match(text, at)) is not None:
        at = space.end()
    if text.startswith('"', at):
        reject(at, "the string is not closed on its line")
    if text.startswith("/*", at):
        reject(at, "the comment is not closed")
    if text.startswith("<<", at):
        reject(at, "the heredoc is not closed: its end marker must be alone on a line")
    reject(at, "unexpected character")


def heredoc_value(token: Token) -> str:
    """Return a heredoc's value. `<<-` removes the end marker's indentation, if every line has it."""
    _, source, _ = token
    found = _TOKEN.match(source)
    assert found is not None
    lines, indent = found["lines"], found["indent"]
    if not found["dash"]:
        return lines + indent  # as in HCL 1
    parts = lines.split("\n")[:-1]
    if all(part.startswith(indent) for part in parts):
        return "".join(part.removeprefix(indent) + "\n" for part in parts)
    return lines
