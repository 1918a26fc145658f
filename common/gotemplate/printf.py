"""Go's `Sprintf`, and its quoting of strings."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.values import (
    JsonNumber,
    StringMap,
    container_text,
    float_text,
    is_number,
    numeric,
    text,
    to_bytes,
)

_VERB = re.compile(
    r"%(?P<flags>[-+# 0]*+)(?P<width>\d*)(?:\.(?P<digits>\d*))?(?:\[(?P<index>\d{1,9})\])?(?P<verb>.)", re.DOTALL
)
_ESCAPES = dict(zip('\a\b\f\n\r\t\v\\"', 'abfnrtv\\"', strict=True))
_TYPE_NAMES: Sequence[tuple[type, str]] = (
    (JsonNumber, "json.Number"),
    (str, "string"),
    (bool, "bool"),
    (int, "int"),
    (float, "float64"),
    (StringMap, "map[string]string"),
    (Mapping, "map[string]interface {}"),
    (Sequence, "[]interface {}"),
)


def type_name(value: object) -> str:
    """Return Go's name for the type of a value."""
    return next((name for kind, name in _TYPE_NAMES if isinstance(value, kind)), "<nil>")


def quote(value: str, *, ascii_only: bool = False) -> str:
    """Return a string as a double-quoted Go literal."""

    def escape(character: str) -> str:
        code = ord(character)
        if character in _ESCAPES:
            return "\\" + _ESCAPES[character]
        if character.isprintable() and (code < 0x80 or not ascii_only):
            return character
        if code < 0x80 or 0xDC80 <= code <= 0xDCFF:
            return f"\\x{code & 0xFF:02x}"
        return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"

    return f'"{"".join(map(escape, value))}"'


def padding(form: str) -> int:
    """Return how many characters the widths and precisions in a format string can add to scalar operands."""
    return sum(
        int(verb["width"] or 0) + int(verb["digits"] or 0) * (verb["verb"] not in "sq") for verb in _VERB.finditer(form)
    )


def formatted(form: str, values: Sequence[Any]) -> str:
    """Format as Go's Sprintf does. Raises TemplateError for a verb that is not supported.

    Unlike Go, which prints an error marker, `%s` accepts any value, and `%d` and `%f` accept numbers held as text.
    """
    position, indexed = 0, False

    def expand(spec: re.Match[str]) -> str:
        nonlocal position, indexed
        if spec["verb"] == "%":
            return "%"
        if spec["index"]:
            position, indexed = int(spec["index"]) - 1, True
        if not 0 <= position < len(values):
            return f"%!{spec['verb']}({'BADINDEX' if spec['index'] else 'MISSING'})"
        position += 1
        value = values[position - 1]
        if value is None and spec["verb"] not in "vT":
            return f"%!{spec['verb']}(<nil>)"
        try:
            return _format(spec, value)
        except TypeError, ValueError:
            raise TemplateError(f"printf: a value has the wrong type for %{spec['verb']}") from None

    result = _VERB.sub(expand, form)
    if indexed or position == len(values):
        return result
    extra = ("<nil>" if value is None else f"{type_name(value)}={text(value)}" for value in values[position:])
    return f"{result}%!(EXTRA {', '.join(extra)})"


def _format(spec: re.Match[str], value: Any) -> str:
    verb, flags = spec["verb"], spec["flags"]
    digits = None if spec["digits"] is None else int(spec["digits"] or 0)
    if verb == "T":
        return _pad(spec, type_name(value))
    if isinstance(value, Mapping | Sequence) and not isinstance(value, str | bytes):
        return container_text(value, lambda element: "<nil>" if element is None else _format(spec, element))
    match verb:
        case "v" if is_number(value):
            return _pad(spec, text(value) if digits is None or isinstance(value, int) else f"{value:.{digits}g}")
        case "q" if type(value) is int:
            return _pad(spec, f"'{quote(chr(value))[1:-1]}'")
        case "q" | "v" if verb == "q" or ("#" in flags and isinstance(value, str)):
            return _pad(spec, quote(text(value)[:digits], ascii_only="+" in flags))
        case "s" | "v":
            return _pad(spec, text(value, within=True)[:digits])
        case "t":
            return _pad(spec, text(bool(numeric(value))))
        case "c":
            return _pad(spec, chr(value))
        case "x" | "X" if isinstance(value, str):
            encoded = to_bytes(value)[:digits].hex()
            return _pad(spec, encoded.upper() if verb == "X" else encoded)
        case "d" | "x" | "X" | "o" | "b":
            number = int(numeric(value))
            prefix = {"x": "0x", "X": "0X", "o": "0", "b": "0b"}.get(verb, "") if "#" in flags else ""
            return _pad_number(spec, "-" * (number < 0) + prefix + format(abs(number), verb).zfill(digits or 0))
        case "g" if digits is None:
            return _pad_number(spec, float_text(float(value)))
        case "f" | "F" | "e" | "E" | "g" | "G":
            return _pad_number(spec, format(float(value), f".{6 if digits is None else digits}{verb}"))
    raise TemplateError(f"printf does not support %{verb}")


def _pad(spec: re.Match[str], value: str) -> str:
    width = int(spec["width"] or 0)
    if "-" in spec["flags"]:
        return value.ljust(width)
    return value.rjust(width, "0" if "0" in spec["flags"] else " ")


def _pad_number(spec: re.Match[str], number: str) -> str:
    """Add the requested sign, and pad with zeros after the sign or with spaces before it."""
    flags = spec["flags"]
    if not number.startswith("-"):
        number = ("+" if "+" in flags else " " if " " in flags else "") + number
    return number.zfill(int(spec["width"] or 0)) if "0" in flags and "-" not in flags else _pad(spec, number)
