"""The functions that Go predefines in every template. A piped value is the last argument."""

import html
from collections.abc import Callable, Mapping, Sequence
from typing import Any
from urllib.parse import quote_plus

from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.limits import Expanding
from holdfast.common.gotemplate.printf import formatted, padding
from holdfast.common.gotemplate.values import compare, equal, from_bytes, member, numeric, text, to_bytes, true

Function = Callable[..., Any]


def _and(*values: Any) -> Any:
    return next((value for value in values if not true(value)), values[-1])


def _or(*values: Any) -> Any:
    return next((value for value in values if true(value)), values[-1])


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        if isinstance(value, Mapping):
            value = member(value, key)
            continue
        elements, position = to_bytes(value) if isinstance(value, str) else value, numeric(key)
        if isinstance(elements, Sequence) and isinstance(position, int) and 0 <= position < len(elements):
            value = elements[position]
        else:
            raise TemplateError("index: the index is out of range, or the value cannot be indexed")
    return value


def _slice(value: Any, first: int = 0, end: int | None = None) -> Any:
    return from_bytes(to_bytes(value)[first:end]) if isinstance(value, str) else value[first:end]


def _print(*values: Any) -> str:
    """Concatenate values, with a space between two that are not strings."""
    parts: list[str] = []
    for place, value in enumerate(values):
        if place and not isinstance(value, str) and not isinstance(values[place - 1], str):
            parts.append(" ")
        parts.append(text(value, within=True))
    return "".join(parts)


def _escaper(escape: Callable[[str], str]) -> Function:
    """Return a function that prints its operands and escapes the result."""
    return lambda *values: escape(_print(*(text(value) if value is None else value for value in values)))


def _escape_html(value: str) -> str:
    return html.escape(value).replace("&#x27;", "&#39;").replace("&quot;", "&#34;").replace("\0", "\ufffd")


def _escape_js(value: str) -> str:
    def escape(character: str) -> str:
        if character in "\\'\"":
            return "\\" + character
        plain = character == "\x7f" or (character.isprintable() and character not in "<>&=")
        return character if plain else f"\\u{ord(character):04X}"

    return "".join(map(escape, value))


BUILTINS: Mapping[str, Function] = {
    "and": _and,
    "or": _or,
    "not": lambda value: not true(value),
    "eq": lambda one, *others: any(equal(one, other) for other in others),
    "ne": lambda one, other: not equal(one, other),
    "lt": lambda one, other: compare(one, other) < 0,
    "le": lambda one, other: compare(one, other) <= 0,
    "gt": lambda one, other: compare(one, other) > 0,
    "ge": lambda one, other: compare(one, other) >= 0,
    "len": lambda value: len(to_bytes(value) if isinstance(value, str) else value),
    "index": _index,
    "slice": _slice,
    "print": _print,
    "println": lambda *values: " ".join(text(value, within=True) for value in values) + "\n",
    "printf": Expanding(lambda form, *values: formatted(form, values), lambda form, *_: padding(form)),
    "html": _escaper(_escape_html),
    "js": _escaper(_escape_js),
    "urlquery": _escaper(lambda value: quote_plus(to_bytes(value))),
}
