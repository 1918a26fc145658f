"""Splits a template into literal text and the tokens of its actions."""

import re
from typing import NamedTuple, Never

from holdfast.proto.errors import InvalidArgument


class TemplateError(InvalidArgument):
    """A template cannot be parsed or rendered. The message has the line number and quotes no secret."""

    def __init__(self, what: str, line: int = 0) -> None:
        super().__init__(f"line {line}: {what}" if line else what, field="template")
        self.line = line


class Token(NamedTuple):
    """A token. kind: "text" (literal text), "end" (of an action), or a group of `_TOKEN`. line: counted from 1."""

    kind: str
    value: str
    line: int


_TOKEN = re.compile(
    r"""(?P<space>[ \t\r\n]+)
      | (?P<string>"(?:[^"\\\n]|\\.)*")
      | (?P<raw>`[^`]*`)
      | (?P<character>'(?:[^'\\\n]|\\.)+')
      | (?P<number>[+-]?(?:0[xX][0-9a-fA-F_]+|0[oObB][0-7_]+
                          |(?:[0-9][0-9_]*(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]+)?))
      | (?P<field>\.[^\W\d]\w*)
      | (?P<variable>\$\w*)
      | (?P<name>[A-Za-z_][A-Za-z0-9_]*)
      | (?P<mark>:=|=|\||\(|\)|,|\.)
    """,
    re.VERBOSE,
)

_ESCAPE = re.compile(r"\\(?:([0-3][0-7]{2})|(x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})|(.))", re.DOTALL)
_SIMPLE_ESCAPES = dict(zip('abfnrtv\\"', '\a\b\f\n\r\t\v\\"', strict=True))


def reject(what: str, line: int) -> Never:
    """Raise TemplateError for a problem at a line of the template."""
    raise TemplateError(what, line)


def tokens(text: str, left: str = "{{", right: str = "}}") -> list[Token]:
    """Return the tokens of a template. left, right: the delimiters of actions. Raises TemplateError."""
    found: list[Token] = []
    at, trims = 0, False
    line, counted = 1, 0  # the line of the offset `counted`
    while True:
        begins = text.find(left, at)
        literal = text[at:] if begins < 0 else text[at:begins]
        line += text.count("\n", counted, at)
        if trims:
            literal = literal.lstrip(" \t\r\n")
        if begins < 0:
            return [*found, Token("text", literal, line)]
        inside = begins + len(left)
        if re.match(r"-[ \t\r\n]", text[inside : inside + 2]):
            literal, inside = literal.rstrip(" \t\r\n"), inside + 1
        found.append(Token("text", literal, line))
        line, counted = line + text.count("\n", at, begins), begins
        comment = re.compile(r"\s*/\*.*?\*/\s*?(?P<trims> -|\n-)?" + re.escape(right), re.DOTALL).match(text, inside)
        if comment is not None:
            at, trims = comment.end(), comment["trims"] is not None
            continue
        action, at = _action(text, inside, right, line)
        trims = text[at - len(right) - 2 : at - len(right)] in (" -", "\t-", "\n-", "\r-")
        found += action


def _action(text: str, at: int, right: str, line: int) -> tuple[list[Token], int]:
    """Return the tokens of one action, and the offset after it."""
    found: list[Token] = []
    closing = re.compile(r"[ \t\r\n]*(?:[ \t\r\n]-)?" + re.escape(right))
    while True:
        end = closing.match(text, at)
        if end is not None:
            return [*found, Token("end", "", line)], end.end()
        match = _TOKEN.match(text, at)
        if match is None:
            reject(f'the action does not end with "{right}", or contains an invalid character', line)
        kind = str(match.lastgroup)
        if kind == "number" and match[0][0] in "+-" and found and text[at - 1] not in " \t(\r\n":
            reject("a signed number must be preceded by a space", line)
        if kind != "space":
            found.append(Token(kind, match[0], line))
        else:
            found.append(Token("space", "", line))
        line += match[0].count("\n")
        at = match.end()


def string_of(token: Token, *, binary: bool = False) -> str:
    """Return the value of a string or character literal.

    binary: octal and `\\x` escapes denote bytes, as in Go, instead of characters."""
    if token.kind == "raw":
        return token.value[1:-1].replace("\r", "")

    def unescape(match: re.Match[str]) -> str:
        octal, hexadecimal, letter = match.groups()
        if letter in _SIMPLE_ESCAPES:
            return _SIMPLE_ESCAPES[letter]
        if letter == "'" and token.kind == "character":
            return letter
        code = int(octal, 8) if octal else int(hexadecimal[1:], 16) if hexadecimal else -1
        if not 0 <= code <= 0x10FFFF or 0xD800 <= code <= 0xDFFF:
            reject("the string has an invalid escape sequence", token.line)
        is_byte = binary and code >= 0x80 and (octal or hexadecimal[0] == "x")
        return chr(0xDC00 + code if is_byte else code)

    value = _ESCAPE.sub(unescape, token.value[1:-1])
    return value.encode("utf-8", "surrogateescape").decode("utf-8", "surrogateescape") if binary else value
