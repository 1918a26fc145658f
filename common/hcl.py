"""The part of HashiCorp's configuration language (HCL 1) that policies and the configurations of Vault's servers and
agents are written in, and JSON, which reads alike.

    body  = { key [label...] "{" body "}" | key ("=" | ":") value [","] }
    value = string | number | true | false | null | here-document | "[" { value [","] } "]" | "{" body "}"
    key   = identifier | string

Comments: `#` and `//` to the end of the line, `/*` to `*/`. Strings are JSON's; 0640 is octal. No interpolation.
Here-documents are HCL 1's, `<<END` and the indented `<<-END`. What is parsed knows its offset in the text; only an
error, and who asks `Lines`, makes a line and a column of it, both from 1. Nothing of the text is repeated in an error.
Pure.
"""

from __future__ import annotations

import base64
import bisect
import json
import re
from typing import Any, NamedTuple, Never

from holdfast.proto.errors import InvalidArgument

TEXT_BYTES_MAX = 256 * 1024
"""The longest text, in bytes of UTF-8."""

DEPTH_MAX = 16

_NUMBER_CHARS_MAX = 1000

# Possessive throughout: no text makes it try a second way. `(?!)`, which nothing matches, is there for Python before
# 3.11.5: a possessive repetition goes on there where its last, vain attempt ended, but such an alternative goes back.
_TOKEN = re.compile(
    r"""(?:[ \t\r\n\ufeff]++|\#[^\n]*+|//[^\n]*+|/\*(?:[^*]|\*(?!/)|(?!))*+\*/|(?!))*+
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
_CONSTANTS = {"true": True, "false": False, "null": None}


class Value(NamedTuple):
    """A scalar (str, int, float, bool, None), a list of Values, or a Body. at: its offset in the text."""

    value: Any
    at: int


class Item(NamedTuple):
    """One member of a body: `key label... { body }` or `key = value`. at: its offset in the text."""

    key: str
    labels: tuple[str, ...]
    value: Value
    at: int


class Body(NamedTuple):
    """Members in the order of the text; a key may come more than once."""

    items: tuple[Item, ...]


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


def plain(given: str) -> str:
    """A text that may have been sent in base64, which no text of this language reads as."""
    try:
        return base64.b64decode(given, validate=True).decode()
    except ValueError:  # binascii.Error and UnicodeDecodeError are ones
        return given


def refuse(at: int, what: str) -> Never:
    """Raise Misplaced for what stands at an offset."""
    raise Misplaced(at, what)


def parse(text: str) -> Body:
    """The text's members. Raises Misplaced, and InvalidArgument for a text that is too long."""
    if len(text.encode(errors="surrogatepass")) > TEXT_BYTES_MAX:
        raise InvalidArgument(f"the text is over {TEXT_BYTES_MAX // 1024} KiB long: split it", field="policy")
    reader = _Reader(_tokens(text))
    if reader.next[1] == "{":  # JSON: the whole text is one object
        reader.take()
        body = reader.body(closing="}", depth=1)
        reader.end()
        return body
    return reader.body(closing="", depth=0)


_Token = tuple[str, str, int]
"""kind, text, offset. A mark's kind is "mark", that of the end "nothing"; a here-document's text is what it says."""


def _tokens(text: str) -> list[_Token]:
    tokens: list[_Token] = []
    at = 0
    match = _TOKEN.match
    while True:
        found = match(text, at)
        if found is None:
            _refuse_at(text, at)
        kind = str(found.lastgroup)
        token = found[kind]
        start = found.start(kind)
        at = found.end()
        if kind == "document":
            token = _document(found)
        tokens.append((kind, token, start))
        if kind == "nothing":
            return tokens


def _refuse_at(text: str, at: int) -> Never:
    """Why no token begins here, once space and comments are passed."""
    if (space := _SPACE.match(text, at)) is not None:
        at = space.end()
    if text.startswith('"', at):
        refuse(at, "this string does not end on its line")
    if text.startswith("/*", at):
        refuse(at, "this comment does not end")
    if text.startswith("<<", at):
        refuse(at, "this here-document does not end: its mark stands alone on the last line")
    refuse(at, "this character has no meaning here")


_SPACE = re.compile(r"(?:[ \t\r\n\ufeff]++|#[^\n]*+|//[^\n]*+|/\*(?:[^*]|\*(?!/)|(?!))*+\*/|(?!))*+")


def _document(found: re.Match[str]) -> str:
    """What a here-document says. `<<-`: every line without the indentation of the mark, if every line has it."""
    lines, indent = found["lines"], found["indent"]
    if not found["dash"]:
        if indent:
            refuse(
                found.start("indent"), "the mark that ends a here-document is not indented, unless it began with <<-"
            )
        return lines
    parts = lines.split("\n")[:-1]
    if all(part.startswith(indent) for part in parts):
        return "".join(part.removeprefix(indent) + "\n" for part in parts)
    return lines


class _Reader:
    def __init__(self, tokens: list[_Token]) -> None:
        self._tokens = tokens
        self._at = 0

    @property
    def next(self) -> _Token:
        return self._tokens[self._at]

    def take(self) -> _Token:
        token = self._tokens[self._at]
        if token[0] != "nothing":
            self._at += 1
        return token

    def passes(self, mark: str) -> bool:
        """Take the mark if it comes next."""
        kind, text, _ = self._tokens[self._at]
        if kind == "mark" and text == mark:
            self._at += 1
            return True
        return False

    def end(self) -> None:
        kind, _, at = self.next
        if kind != "nothing":
            refuse(at, "the text has ended before this")

    def body(self, *, closing: str, depth: int) -> Body:
        """Members up to and with the closing mark; up to the end of the text when it is empty."""
        if depth > DEPTH_MAX:
            refuse(self.next[2], f"this is nested over {DEPTH_MAX} levels deep")
        items: list[Item] = []
        while True:
            token = self.take()
            kind, text, at = token
            if (kind == "mark" and text == closing) or (kind == "nothing" and not closing):
                return Body(tuple(items))
            if kind not in ("name", "string"):
                refuse(at, f'expected a name or "{closing}"' if closing else "expected a name")
            items.append(self._item(token, depth))
            self.passes(",")

    def _item(self, token: _Token, depth: int) -> Item:
        key, labels = _word(token), list[str]()
        while self.next[0] == "string":
            labels.append(_word(self.take()))
        kind, mark, at = self.take()
        if kind == "mark" and mark == "{":
            value = Value(self.body(closing="}", depth=depth + 1), at)
        elif kind == "mark" and mark in "=:" and not labels:
            value = self._value(depth + 1)
        else:
            refuse(at, 'expected "{"' if labels else 'expected "=" or "{"')
        return Item(key, tuple(labels), value, token[2])

    def _value(self, depth: int) -> Value:
        token = self.take()
        kind, text, at = token
        if kind == "string":
            return Value(_word(token), at)
        if kind == "number":
            return Value(_number(token), at)
        if kind == "name" and text in _CONSTANTS:
            return Value(_CONSTANTS[text], at)
        if kind == "document":
            return Value(text, at)
        if text == "{":
            return Value(self.body(closing="}", depth=depth), at)
        if text == "[":
            return Value(self._list(depth), at)
        refuse(at, 'expected a value: a string between quotes, a number, true, false, "[" or "{"')

    def _list(self, depth: int) -> list[Value]:
        if depth > DEPTH_MAX:
            refuse(self.next[2], f"this is nested over {DEPTH_MAX} levels deep")
        values: list[Value] = []
        while not self.passes("]"):
            values.append(self._value(depth + 1))
            if not self.passes(","):
                if self.passes("]"):
                    break
                refuse(self.next[2], 'expected "," or "]"')
        return values


def _number(token: _Token) -> int | float:
    _, text, at = token
    if len(text) > _NUMBER_CHARS_MAX:
        refuse(at, "this number is too long")
    if len(text) < 16 and text.isdigit():
        return int(text, 8 if text[0] == "0" and len(text) > 1 else 10)
    number = json.loads(text)
    assert isinstance(number, int | float)
    return number


def _word(token: _Token) -> str:
    kind, text, at = token
    if kind == "name":
        return text
    if "\\" not in text:
        return text[1:-1]
    try:
        word = json.loads(text, strict=False)
    except ValueError:
        refuse(at, "this string has an escape that JSON does not know")
    assert isinstance(word, str)
    return word
