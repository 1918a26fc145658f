"""Writes and reads JSON, YAML and TOML with the same results as the Go libraries in Vault Agent."""

import base64
import json
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import cmp_to_key
from typing import Any

import yaml

from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.values import JsonNumber, Struct, float_text, numeric, text, to_bytes
from holdfast.common.yaml_loader import BoundedLoader

_INVALID_BYTE = re.compile("[\ud800-\udfff]")


def _is_list(value: object) -> bool:
    return isinstance(value, Sequence) and not isinstance(value, str)


# --- JSON


def to_json(value: Any, *, pretty: bool = False, escape_html: bool = True) -> str:
    """Encode a value as JSON, with the keys of maps sorted."""
    encoded = _json(value, "\n" if pretty else "")
    special = "[<>&\u2028\u2029]" if escape_html else "[\u2028\u2029]"
    return _INVALID_BYTE.sub(r"\\ufffd", re.sub(special, lambda match: f"\\u{ord(match[0]):04x}", encoded))


def _json(value: Any, newline: str) -> str:
    """Encode a value. `newline` is a line break with the current indentation, or "" for compact output."""
    inner = newline and newline + "  "
    if isinstance(value, Mapping):
        keys = value if isinstance(value, Struct) else sorted(value, key=str)
        colon = ": " if newline else ":"
        brackets, items = "{}", [_json(text(key), "") + colon + _json(value[key], inner) for key in keys]
    elif _is_list(value):
        brackets, items = "[]", [_json(element, inner) for element in value]
    elif isinstance(value, JsonNumber):
        return str(value)
    elif isinstance(value, float) and math.isfinite(value):
        return float_text(value, range(-6, 21)).replace("e-0", "e-")
    else:
        return json.dumps(value, ensure_ascii=False, allow_nan=False)
    return f"{brackets[0]}{inner}{f',{inner}'.join(items)}{newline}{brackets[1]}" if items else brackets


def parse_json(source: str) -> Any:
    """Parse JSON. As in Go, every number becomes a float. Raises ValueError."""
    return json.loads(source, parse_int=float) if source else {}


# --- YAML

_YAML_CONSTANTS: Mapping[str, Any] = {
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF"), False),
    **dict.fromkeys(("", "~", "null", "Null", "NULL")),
    **dict.fromkeys((".nan", ".NaN", ".NAN"), math.nan),
    **{sign + name: float(sign + "inf") for sign in ("", "+", "-") for name in (".inf", ".Inf", ".INF")},
}
_YAML_INTEGER = re.compile(r"[-+]?(?:0[xX][0-9a-fA-F]+|0[oO]?[0-7]+|0[bB][01]+|0|[1-9][0-9]*)")
_YAML_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_YAML_TIME = re.compile(
    r"\d{4}-\d\d?-\d\d?(?:[Tt]\d\d?:\d\d?:\d\d?(?:\.\d+)?(?:Z|[-+]\d\d:\d\d)| \d\d?:\d\d?:\d\d?(?:\.\d+)?)?"
    r"|[-+]?[0-9][0-9_]*(?::[0-5]?[0-9])+(?:\.[0-9_]*)?"
)
_Dumper = getattr(yaml, "CSafeDumper", yaml.SafeDumper)
"""Go's emitter is a port of libyaml, so libyaml folds long lines in the same places."""


def _resolve_plain(scalar: str) -> Any:
    """Return the value of an unquoted scalar."""
    if scalar in _YAML_CONSTANTS:
        return _YAML_CONSTANTS[scalar]
    digits = scalar if scalar.startswith("_") else scalar.replace("_", "")
    if _YAML_INTEGER.fullmatch(digits):
        number = int(digits, 8 if re.match(r"[-+]?0[0-7]", digits) else 0)
        if -(2**63) <= number < 2**64:
            return number
    return float(digits) if _YAML_FLOAT.fullmatch(digits) and math.isfinite(float(digits)) else scalar


def to_yaml(value: Any) -> str:
    """Encode a value as YAML."""
    start, end = (yaml.StreamStartEvent(), yaml.DocumentStartEvent()), (yaml.DocumentEndEvent(), yaml.StreamEndEvent())
    document: str = yaml.emit([*start, *_yaml_events(value), *end], Dumper=_Dumper, allow_unicode=True)
    return document.removesuffix("\n...\n").strip()


def _yaml_events(value: Any) -> Iterator[yaml.Event]:
    value = numeric(value)
    if isinstance(value, Mapping):
        yield yaml.MappingStartEvent(None, None, implicit=True, flow_style=False)
        for key in value if isinstance(value, Struct) else sorted(value, key=cmp_to_key(_compare_yaml_keys)):
            yield from _yaml_events(key.lower() if isinstance(value, Struct) else key)
            yield from _yaml_events(value[key])
        yield yaml.MappingEndEvent()
    elif _is_list(value):
        yield yaml.SequenceStartEvent(None, None, implicit=True, flow_style=False)
        for element in value:
            yield from _yaml_events(element)
        yield yaml.SequenceEndEvent()
    elif not isinstance(value, str):
        yield yaml.ScalarEvent(None, None, (True, True), "null" if value is None else text(value))
    elif _INVALID_BYTE.search(value):
        encoded = base64.b64encode(to_bytes(value)).decode()
        lines = re.sub(r"(.{1,70})", "\\1\n", encoded) if len(encoded) >= 70 else encoded
        yield yaml.ScalarEvent(None, "tag:yaml.org,2002:binary", (False, False), lines, style="|" * ("\n" in lines))
    else:
        ambiguous = _resolve_plain(value) is not value or _YAML_TIME.fullmatch(value)
        style = '"' if ambiguous or max(value) > "\uffff" else "|" if "\n" in value else None
        yield yaml.ScalarEvent(None, None, (True, True), value, style=style)


def _compare_yaml_keys(one: Any, other: Any) -> int:
    """Order keys naturally: runs of digits by their value, and other characters before letters."""
    one, other = str(one), str(other)
    index = next((index for index, pair in enumerate(zip(one, other, strict=False)) if pair[0] != pair[1]), None)
    if index is None:
        return len(one) - len(other)

    def rank(key: str) -> tuple[bool, int, int, str]:
        if key[index].isalpha():
            return True, 0, 0, key[index]
        before, after = key[:index], key[index:]
        digits = after[: len(after) - len(after.lstrip("0123456789"))]
        continues_number = "0" in (one[index], other[index]) and before.rstrip("0")[-1:].isdigit()
        return False, int("1" * continues_number + digits or 0), len(digits), key[index]

    return -1 if rank(one) < rank(other) else 1


class _Loader(BoundedLoader):
    """Resolves unquoted scalars as Go does: for example, dates and times stay strings."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        if kind is yaml.ScalarNode and implicit[0] and value != "<<":
            return "!plain"
        return super().resolve(kind, value, implicit)


_Loader.add_constructor("!plain", lambda _, node: _resolve_plain(node.value))


def parse_yaml(source: str) -> Any:
    """Parse the first YAML document. Raises yaml.YAMLError."""
    return next(yaml.load_all(source, _Loader), None) if source else {}


# --- TOML


def to_toml(value: Any) -> str:
    """Encode a map as a TOML document, or another value as a TOML value."""
    return "".join(_toml_table(value, ())).strip() if isinstance(value, Mapping) else _toml_value(value)


def _toml_table(table: Mapping[str, Any], path: tuple[str, ...]) -> Iterator[str]:
    """Yield the lines of a table: its plain values, and then its nested tables."""
    indentation = "  " * len(path)
    nested = {
        key
        for key, value in table.items()
        if isinstance(value, Mapping) or (_is_list(value) and value and all(isinstance(v, Mapping) for v in value))
    }
    for key in sorted(table.keys() - nested):
        if table[key] is not None:
            yield f"{indentation}{_toml_key(key)} = {_toml_value(table[key])}\n"
    for key in sorted(nested):
        header = ".".join(map(_toml_key, (*path, key)))
        if isinstance(table[key], Mapping):
            yield ("" if path else "\n") + f"{indentation}[{header}]\n"
            yield from _toml_table(table[key], (*path, key))
            continue
        for element in table[key]:
            yield f"\n{indentation}[[{header}]]\n"
            yield from _toml_table(element, (*path, key))


def _toml_key(key: str) -> str:
    return key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else _toml_value(key)


def _toml_value(value: Any) -> str:
    value = numeric(value)
    if value is None:
        raise TemplateError("toTOML: TOML cannot represent null here")
    if isinstance(value, Mapping):
        pairs = (f"{_toml_key(key)} = {_toml_value(value[key])}" for key in sorted(value) if value[key] is not None)
        return f"{{{', '.join(pairs)}}}"
    if _is_list(value):
        return f"[{', '.join(map(_toml_value, value))}]"
    if isinstance(value, str):
        return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
    if isinstance(value, float):
        digits = float_text(value, range(-400, 400))
        return digits if "." in digits else f"{digits}.0"
    return text(value)
