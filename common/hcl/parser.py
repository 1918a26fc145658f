"""Parses HCL tokens into bodies, items and values."""

from __future__ import annotations

import base64
import json
from typing import Any, NamedTuple

from holdfast.common.hcl.lexer import Token, heredoc_value, refuse, tokenize
from holdfast.proto.errors import InvalidArgument

TEXT_BYTES_MAX = 256 * 1024
"""The longest text, in bytes of UTF-8."""

DEPTH_MAX = 16

_NUMBER_CHARS_MAX = 1000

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


def plain(given: str) -> str:
    """A text that may have been sent in base64, which no text of this language reads as."""
    try:
        return base64.b64decode(given, validate=True).decode()
    except ValueError:  # binascii.Error and UnicodeDecodeError are ones
        return given


def parse(text: str) -> Body:
    """The text's members. Raises Misplaced, and InvalidArgument for a text that is too long."""
    if len(text.encode(errors="surrogatepass")) > TEXT_BYTES_MAX:
        raise InvalidArgument(f"the text is over {TEXT_BYTES_MAX // 1024} KiB long: split it", field="policy")
    reader = _Reader(tokenize(text))
    if reader.next[1] == "{":  # JSON: the whole text is one object
        reader.take()
        body = reader.body(closing="}", depth=1)
        reader.end()
        return body
    return reader.body(closing="", depth=0)


class _Reader:
    def __init__(self, tokens: list[Token]) -> None:
        self._tokens = tokens
        self._at = 0

    @property
    def next(self) -> Token:
        return self._tokens[self._at]

    def take(self) -> Token:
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

    def _item(self, token: Token, depth: int) -> Item:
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
            return Value(heredoc_value(token), at)
        if text == "{":
            return Value(self.body(closing="}", depth=depth), at)
        if text != "[":
            refuse(at, 'expected a value: a string between quotes, a number, true, false, "[" or "{"')
        return Value(self._list(depth), at)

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


def _number(token: Token) -> int | float:
    _, text, at = token
    if len(text) > _NUMBER_CHARS_MAX:
        refuse(at, "this number is too long")
    if len(text) < 16 and text.isdigit():
        return int(text, 8 if text[0] == "0" and len(text) > 1 else 10)
    number = json.loads(text)
    assert isinstance(number, int | float)
    return number


def _word(token: Token) -> str:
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
