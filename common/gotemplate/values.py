"""Truth, comparison and formatting of values, as in Go's templates."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.common import json_codec
from holdfast.common.gotemplate.lexer import TemplateError

MISSING = "<no value>"
"""The output for a missing map key, unless the template is strict."""


def true(value: object) -> bool:
    """Return whether a value is true, that is, not empty and not zero."""
    return bool(value)


def text(value: object, *, within: bool = False) -> str:
    """Format a value as Go prints it. within: whether it is an element of a list or a map."""
    match value:
        case None:
            return "<nil>" if within else MISSING
        case bool():
            return "true" if value else "false"
        case str():
            return value
        case float() if value.is_integer() and abs(value) < 1e21:
            return str(int(value))
        case int() | float():
            return json_codec.dumps(value)
        case Mapping():
            return f"map[{' '.join(f'{key}:{text(value[key], within=True)}' for key in sorted(value, key=str))}]"
        case Sequence():
            return f"[{' '.join(text(item, within=True) for item in value)}]"
    return str(value)


def compare(one: Any, other: Any) -> int:
    """Return -1, 0 or 1. Raises TemplateError for values that cannot be ordered."""
    numbers = all(isinstance(value, int | float) and not isinstance(value, bool) for value in (one, other))
    if numbers or (isinstance(one, str) and isinstance(other, str)):
        return int(one > other) - int(one < other)
    raise TemplateError("the values cannot be ordered: compare two numbers or two strings")


def equal(one: Any, other: Any) -> bool:
    """Return whether two values are equal. Raises TemplateError for different types, as Go does."""
    if one is None or other is None:
        return one is other
    kinds = [bool if isinstance(v, bool) else float if isinstance(v, int | float) else type(v) for v in (one, other)]
    if kinds[0] is not kinds[1]:
        raise TemplateError("values of different types cannot be compared")
    return bool(one == other)


def member(value: Any, name: str) -> Any:
    """Return a map's value for a key, or None if it is missing. Raises TemplateError for other types."""
    if value is None:
        return None
    if isinstance(value, Mapping):
        return value.get(name)
    raise TemplateError(f"the value before .{name} has no fields")


_KINDS = {
    str: "string",
    bool: "bool",
    dict: "map[string]interface {}",
    list: "[]interface {}",
    type(None): "<nil>",
}
"""Go's names for the types in a secret. All other values are numbers."""

_VERB = re.compile(r"%(?P<flags>[-+# 0]*+)(?P<width>\d*)(?:\.(?P<digits>\d+))?(?P<verb>.)", re.DOTALL)


def padding(form: str) -> int:
    """Return how many characters the widths and precisions in a format string can add."""
    return sum(
        int(verb["width"] or 0) + int(verb["digits"] or 0) * (verb["verb"] in "feg") for verb in _VERB.finditer(form)
    )


def formatted(form: str, values: Sequence[Any]) -> str:
    """Format as Go's Sprintf does, for the verbs that templates use. Raises TemplateError for other verbs."""
    left = list(values)

    def one(found: re.Match[str]) -> str:
        verb, shape = found["verb"], f"%{found['flags']}{found['width']}"
        if verb == "%":
            return "%"
        if not left:
            return f"%!{verb}(MISSING)"
        value = left.pop(0)
        digits = f".{found['digits']}" if found["digits"] else ""
        try:
            match verb:
                case "s" | "v":
                    padded = (shape + digits + "s") % text(value)
                    if "0" in found["flags"] and "-" not in found["flags"]:  # Python pads only numbers with zeros
                        return (f"%{digits}s" % text(value)).rjust(len(padded), "0")
                    return padded
                case "q":
                    return (shape + "s") % json_codec.dumps(text(value))
                case "T":
                    return _KINDS.get(type(value), "json.Number")
                case "t":
                    return text(bool(value))
                case "d" | "x" | "X" | "o":
                    return (shape + verb) % int(value)
                case "f" | "e" | "g":
                    return (shape + digits + verb) % float(value)
        except (TypeError, ValueError):
            raise TemplateError(f"printf: a value has the wrong type for %{verb}") from None
        raise TemplateError(f"printf does not support %{verb}")

    return _VERB.sub(one, form)
