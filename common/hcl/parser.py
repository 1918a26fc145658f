"""Parses HCL tokens into bodies, items and values."""

import json
from typing import Any, NamedTuple

from holdfast.common.hcl.lexer import Token, heredoc_value, reject, tokenize
from holdfast.proto.errors import InvalidArgument

TEXT_BYTES_MAX = 256 * 1024
"""The size limit of a document, in bytes of UTF-8."""

DEPTH_MAX = 16

_NUMBER_CHARS_MAX = 1000

_CONSTANTS = {"true": True, "false": False, "null": None}


class Value(NamedTuple):
    """A scalar (str, int, float, bool, None), a list of Values, or a Body. at: its offset in the text."""

    value: Any
    at: int


class Item(NamedTuple):
    """A block, `key label... { body }`, or an attribute, `key = value`. at: its offset in the text."""

    key: str
    labels: tuple[str, ...]
    value: Value
    at: int


class Body(NamedTuple):
    """Items in source order. A key may be repeated."""

    items: tuple[Item, ...]


def plain(value: str) -> str:
    """Decode a document that was sent in base64, or return it unchanged. HCL itself is never valid base64."""
    from holdfast.common.padded_base64 import decode_padded  # the command's start has a budget of modules

    try:
        return decode_padded(value).decode()
    except ValueError:  # includes binascii.Error and UnicodeDecodeError
        return value


def parse(text: str) -> Body:
    """Parse a document. Raises HclError, or InvalidArgument if it is too long."""
    if len(text.encode(errors="surrogatepass")) > TEXT_BYTES_MAX:
        raise InvalidArgument(f"the document is larger than {TEXT_BYTES_MAX // 1024} KiB: split it", field="policy")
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
        """Consume a punctuation mark if it is next, and return whether it was."""
        kind, text, _ = self._tokens[self._at]
        if kind == "mark" and text == mark:
            self._at += 1
            return True
        return False

    def end(self) -> None:
        kind, _, at = self.next
        if kind != "nothing":
            reject(at, "unexpected text after the end of the JSON object")

    def body(self, *, closing: str, depth: int) -> Body:
        """Parse items through the closing mark, or to the end of the text if `closing` is empty."""
        if depth > DEPTH_MAX:
            reject(self.next[2], f"blocks or lists are nested more than {DEPTH_MAX} levels deep")
        items: list[Item] = []
        while True:
            token = self.take()
            kind, text, at = token
            if (kind == "mark" and text == closing) or (kind == "nothing" and not closing):
                return Body(tuple(items))
            if kind not in ("name", "string"):
                reject(at, f'expected a name or "{closing}"' if closing else "expected a name")
            items.append(self._item(token, depth))
            self.passes(",")

    def _item(self, token: Token, depth: int) -> Item:
        key, labels = _word(token), list[str]()
        while self.next[0] == "string" or (self.next[0] == "name" and self._tokens[self._at + 1][1] == "{"):
            labels.append(_word(self.take()))
        kind, mark, at = self.take()
        if kind == "mark" and mark == "{":
            value = Value(self.body(closing="}", depth=depth + 1), at)
        elif kind == "mark" and mark in "=:" and not labels:
            value = self._value(depth + 1)
        else:
            reject(at, 'expected "{"' if labels else 'expected "=" or "{"')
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
            reject(at, 'expected a value: a quoted string, a number, true, false, "[" or "{"')
        return Value(self._list(depth), at)

    def _list(self, depth: int) -> list[Value]:
        if depth > DEPTH_MAX:
            reject(self.next[2], f"blocks or lists are nested more than {DEPTH_MAX} levels deep")
        values: list[Value] = []
        while not self.passes("]"):
            values.append(self._value(depth + 1))
            if not self.passes(","):
                if self.passes("]"):
                    break
                reject(self.next[2], 'expected "," or "]"')
        return values


def _number(token: Token) -> int | float:
    _, text, at = token
    if len(text) > _NUMBER_CHARS_MAX:
        reject(at, "the number is too long")
    if text.isdigit():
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
        reject(at, "the string has an invalid escape sequence")
    assert isinstance(word, str)
    return word
