"""The functions that Go predefines in every template. A piped value is the last argument."""

from __future__ import annotations

import html
from collections.abc import Callable, Mapping, Sequence
from typing import Any
from urllib.parse import quote_plus

from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.limits import Expanding
from holdfast.common.gotemplate.values import compare, equal, formatted, padding, text, true

Function = Callable[..., Any]


def _and(*values: Any) -> Any:
    return next((value for value in values if not true(value)), values[-1])


def _or(*values: Any) -> Any:
    return next((value for value in values if true(value)), values[-1])


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        if isinstance(value, Mapping):
            value = value.get(key)
        elif isinstance(value, Sequence) and isinstance(key, int) and 0 <= key < len(value):
            value = value[key]
        else:
            raise TemplateError("index: the index is out of range, or the value cannot be indexed")
    return value


def _slice(value: Any, first: int = 0, end: int | None = None) -> Any:
    return value[first:end]


def _print(*values: Any) -> str:
    """Concatenate values, with a space between two that are not strings."""
    parts: list[str] = []
    for place, value in enumerate(values):
        if place and not isinstance(value, str) and not isinstance(values[place - 1], str):
            parts.append(" ")
        parts.append(text(value))
    return "".join(parts)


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
    "len": lambda value: len(value.encode() if isinstance(value, str) else value),
    "index": _index,
    "slice": _slice,
    "print": _print,
    "println": lambda *values: " ".join(map(text, values)) + "\n",
    "printf": Expanding(lambda form, *values: formatted(form, values), lambda form, *_: padding(form)),
    "html": lambda value: html.escape(text(value)).replace("&#x27;", "&#39;").replace("&quot;", "&#34;"),
    "urlquery": lambda value: quote_plus(text(value)),
}
