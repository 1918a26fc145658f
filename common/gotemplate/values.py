"""Go's types, and the truth, comparison and printing of values, as in Go's templates.

A Go string holds any bytes. Here it is a `str` in which each byte that is not UTF-8 is a surrogate escape.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from holdfast.common.gotemplate.lexer import TemplateError

MISSING = "<no value>"
"""The output for a missing map key, unless the template is strict."""


class JsonNumber(str):
    """A number in a secret. Go keeps it as text, so it prints as it was written, and even 0 is true."""

    __slots__ = ()

    @property
    def number(self) -> int | float:
        """The numeric value."""
        return float(self) if set(self) & set(".eE") else int(self)


class StringMap(dict[str, str]):
    """Go's `map[string]string`, in which a missing key has the value ""."""


class Struct(dict[str, Any]):
    """A Go struct: its fields are printed and encoded in their given order.

    hidden: further members that templates can name, but that are neither printed nor encoded.
    """

    def __init__(self, fields: Mapping[str, Any], hidden: Mapping[str, Any] | None = None) -> None:
        super().__init__(fields)
        self.hidden = dict(hidden or {})

    def __bool__(self) -> bool:
        return True

    def member(self, name: str) -> Any:
        """Return a field or a hidden member, or None."""
        return self[name] if name in self else self.hidden.get(name)


class NilPointer:
    """A struct's field without a value. It prints as "<nil>", unlike a missing map key. Functions receive None."""

    def __bool__(self) -> bool:
        return False

    def __str__(self) -> str:
        return "<nil>"


@dataclass(frozen=True)
class Method:
    """A member that is called when a template names it, as in `scratch.Get "key"`."""

    function: Callable[..., Any]


def to_bytes(value: str) -> bytes:
    """Return the bytes of a Go string."""
    return value.encode("utf-8", "surrogateescape")


def from_bytes(value: bytes) -> str:
    """Return the Go string that holds the given bytes."""
    return value.decode("utf-8", "surrogateescape")


def true(value: object) -> bool:
    """Return whether a value is true, that is, not empty and not zero."""
    return bool(value)


def is_number(value: object) -> bool:
    """Return whether a value is an integer or a float, and not a boolean."""
    return isinstance(value, int | float) and not isinstance(value, bool)


def numeric(value: Any) -> Any:
    """Return the numeric value of a JsonNumber, and any other value unchanged."""
    return value.number if isinstance(value, JsonNumber) else value


def text(value: object, *, within: bool = False) -> str:
    """Format a value as Go prints it. within: whether it is an element of a list or a map, or an operand of `print`."""
    match value:
        case None:
            return "<nil>" if within else MISSING
        case bool():
            return "true" if value else "false"
        case str():
            return str(value)
        case float():
            return float_text(value)
        case Mapping() | Sequence() if not isinstance(value, bytes):
            return container_text(value, lambda element: text(element, within=True))
    return str(value)


def container_text(value: Mapping[Any, Any] | Sequence[Any], element_text: Callable[[Any], str]) -> str:
    """Format a struct, map or list, using `element_text` for each key and element."""
    if isinstance(value, Struct):
        return f"{{{' '.join(map(element_text, value.values()))}}}"
    if isinstance(value, Mapping):
        return f"map[{' '.join(f'{element_text(key)}:{element_text(value[key])}' for key in sorted(value, key=str))}]"
    return f"[{' '.join(map(element_text, value))}]"


def float_text(value: float, plain_exponents: range = range(-4, 6)) -> str:
    """Format a float with the fewest digits. Outside `plain_exponents`, use exponent notation."""
    if not math.isfinite(value):
        return "NaN" if math.isnan(value) else "+Inf" if value > 0 else "-Inf"
    exact = Decimal(float.__repr__(value)).normalize()
    if exact.adjusted() in plain_exponents:
        return f"{exact:f}"
    mantissa, _, exponent = f"{exact:e}".partition("e")
    return f"{mantissa}e{int(exponent):+03d}"


def _comparable(one: Any, other: Any) -> tuple[Any, Any]:
    """Prepare two values for comparison, so that a JSON number from a secret can be compared with a number.

    Go itself holds such a number as text, and compares it only with strings.
    """
    return (numeric(one), numeric(other)) if is_number(one) or is_number(other) else (one, other)


def compare(one: Any, other: Any) -> int:
    """Return -1, 0 or 1. Raises TemplateError for values that cannot be ordered."""
    one, other = _comparable(one, other)
    if (is_number(one) and is_number(other)) or (isinstance(one, str) and isinstance(other, str)):
        return int(one > other) - int(one < other)
    raise TemplateError("the values cannot be ordered: compare two numbers or two strings")


def equal(one: Any, other: Any) -> bool:
    """Return whether two values are equal. Raises TemplateError for different types, as Go does."""
    if one is None or other is None:
        return one is other
    one, other = _comparable(one, other)
    kinds = [float if is_number(value) else str if isinstance(value, str) else type(value) for value in (one, other)]
    if kinds[0] is not kinds[1]:
        raise TemplateError("values of different types cannot be compared")
    return bool(one == other)


def has_member(value: Mapping[Any, Any], name: str) -> bool:
    """Return whether a map has a key, or a struct a member."""
    return name in value or (isinstance(value, Struct) and name in value.hidden)


def member(value: Any, name: Any) -> Any:
    """Return a map's value for a key, or None if it is missing. Raises TemplateError for other types."""
    match value:
        case None:
            return None
        case Struct():
            return value.member(name)
        case Mapping():
            return value.get(name, "" if isinstance(value, StringMap) else None)
        case JsonNumber() if name in _NUMBER_METHODS:
            return _NUMBER_METHODS[name](value)
    raise TemplateError(f"the value before .{name} has no fields")


_NUMBER_METHODS: Mapping[str, Callable[[str], Any]] = {"String": str, "Int64": int, "Float64": float}
