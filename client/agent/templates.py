"""The agent's templates: Go templates with consul-template's functions. A piped value is the last argument."""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import json
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import yaml

from holdfast.common import json_codec
from holdfast.common.gotemplate.functions import Function
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.render import Template
from holdfast.common.gotemplate.values import text
from holdfast.proto.errors import Unauthenticated


def parse_template(
    source: str, functions: Mapping[str, Function], *, strict: bool = False, left: str = "", right: str = ""
) -> Template:
    """Parse a template that may call FUNCTIONS and `functions`. Raises TemplateError.

    Rendering propagates Unauthenticated, so that the agent logs in again."""
    return Template(
        source, {**FUNCTIONS, **functions}, strict=strict, left=left, right=right, propagate=(Unauthenticated,)
    )


def _decoded(data: str, decode: Callable[[str], bytes]) -> str:
    try:
        return decode(data + "=" * (-len(data) % 4)).decode()
    except (binascii.Error, ValueError):
        raise TemplateError("the value is not base64-encoded text") from None


def _parsed(name: str, parse: Callable[[Any], Any]) -> Function:
    def parse_it(value: Any) -> Any:
        try:
            return parse(value)
        except (ValueError, TypeError, RecursionError, yaml.YAMLError):
            raise TemplateError(f"{name}: the value cannot be parsed") from None

    return parse_it


def _boolean(value: str) -> bool:
    if value in ("1", "t", "T", "true", "TRUE", "True"):
        return True
    if value in ("0", "f", "F", "false", "FALSE", "False"):
        return False
    raise ValueError


def _json(value: Any, indent: int | None = None) -> str:
    """Encode JSON with sorted keys, as Go does."""
    return json_codec.dumps(_sorted(value), indent=indent)


def _sorted(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {str(name): _sorted(value[name]) for name in sorted(value, key=str)}
    if type(value) is float and value.is_integer():
        return int(value)
    return [_sorted(item) for item in value] if isinstance(value, list | tuple | range) else value


def _escaped(encoded: str) -> str:
    """Escape HTML characters in JSON, as Go does by default."""
    return encoded.replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")


class _Yaml(yaml.SafeDumper):
    """Writes strings as Go's YAML library does: ambiguous ones in double quotes, multi-line ones as blocks."""


def _yaml_text(dumper: yaml.SafeDumper, value: str) -> yaml.ScalarNode:
    tag = "tag:yaml.org,2002:str"
    if "\n" in value:
        return dumper.represent_scalar(tag, value, style="|")
    plain = dumper.resolve(yaml.ScalarNode, value, (True, False)) == tag  # type: ignore[no-untyped-call]
    return dumper.represent_scalar(tag, value, style=None if plain else '"')


_Yaml.add_representer(str, _yaml_text)


def _to_yaml(value: Any) -> str:
    dumped: str = yaml.dump(value, Dumper=_Yaml, default_flow_style=False, allow_unicode=True, sort_keys=True)
    return dumped.removesuffix("\n").removesuffix("\n...")


def _indent(spaces: int, value: str) -> str:
    return "\n".join(" " * spaces + line if line else line for line in value.split("\n"))


def _loop(*bounds: int) -> Sequence[int]:
    """Return the integers up to, but excluding, the last argument."""
    if len(bounds) not in (1, 2) or bounds[-1] - (bounds[0] if len(bounds) == 2 else 0) > 100_000:
        raise TemplateError("loop takes one or two numbers")
    return range(*bounds)


def _arithmetic(operate: Callable[[Any, Any], Any]) -> Function:
    def calculate(second: Any, first: Any) -> Any:
        """Apply a template's arithmetic function, with the piped value as its left operand."""
        try:
            return operate(first, second)
        except (TypeError, ZeroDivisionError):
            raise TemplateError("an operand is not a number, or the divisor is zero") from None

    return calculate


def _divide(one: Any, other: Any) -> Any:
    return int(one / other) if isinstance(one, int) and isinstance(other, int) else one / other


def _pattern(pattern: str) -> re.Pattern[str]:
    try:
        return re.compile(pattern)
    except re.error:
        raise TemplateError("the regular expression is invalid") from None


def _replaced(pattern: str, into: str, value: str) -> str:
    return _pattern(pattern).sub(lambda found: _expanded(found, into), value)


def _expanded(found: re.Match[str], into: str) -> str:
    """Replace `$1` and `${name}` with the text of the matched groups."""

    def group(named: re.Match[str]) -> str:
        name = named[1] or named[2]
        try:
            return found[int(name) if name.isdigit() else name] or ""
        except IndexError:
            return ""

    return re.sub(r"\$(?:\{(\w+)\}|(\w+))", group, into)


def _title(value: str) -> str:
    return re.sub(r"(^|[\s])(\w)", lambda found: found[1] + found[2].upper(), value)


def _hashed(name: str) -> Function:
    return lambda value: hashlib.new(name, value.encode(), usedforsecurity=False).hexdigest()


FUNCTIONS: Mapping[str, Function] = {
    "base64Decode": lambda value: _decoded(value, base64.b64decode),
    "base64Encode": lambda value: base64.b64encode(value.encode()).decode(),
    "base64URLDecode": lambda value: _decoded(value, base64.urlsafe_b64decode),
    "base64URLEncode": lambda value: base64.urlsafe_b64encode(value.encode()).decode(),
    "contains": lambda item, values: item in values,
    "in": lambda values, item: item in values,
    "containsAll": lambda wanted, values: all(item in values for item in wanted),
    "containsAny": lambda wanted, values: any(item in values for item in wanted),
    "containsNone": lambda wanted, values: not any(item in values for item in wanted),
    "containsNotAll": lambda wanted, values: not all(item in values for item in wanted),
    "hmacSHA256Hex": lambda message, key: hmac.digest(key.encode(), message.encode(), "sha256").hex(),
    "indent": _indent,
    "join": lambda between, values: between.join(map(text, values)),
    "loop": _loop,
    "md5sum": _hashed("md5"),
    "sha256Hex": _hashed("sha256"),
    "parseBool": _parsed("parseBool", _boolean),
    "parseFloat": _parsed("parseFloat", float),
    "parseInt": _parsed("parseInt", int),
    "parseUint": _parsed("parseUint", int),
    "parseJSON": _parsed("parseJSON", lambda value: json.loads(value) if value else {}),
    "parseYAML": _parsed("parseYAML", yaml.safe_load),
    "regexMatch": lambda pattern, value: _pattern(pattern).search(value) is not None,
    "regexReplaceAll": _replaced,
    "replaceAll": lambda old, new, value: value.replace(old, new),
    "split": lambda between, value: value.strip().split(between) if value.strip() else [],
    "toJSON": lambda value: _escaped(_json(value)),
    "toJSONPretty": lambda value: _escaped(_json(value, 2)),
    "toUnescapedJSON": _json,
    "toUnescapedJSONPretty": lambda value: _json(value, 2),
    "toLower": str.lower,
    "toUpper": str.upper,
    "toTitle": _title,
    "toYAML": _to_yaml,
    "trim": lambda characters, value: value.strip(characters),
    "trimPrefix": lambda prefix, value: value.removeprefix(prefix),
    "trimSpace": str.strip,
    "trimSuffix": lambda suffix, value: value.removesuffix(suffix),
    "add": _arithmetic(lambda one, other: one + other),
    "subtract": _arithmetic(lambda one, other: one - other),
    "multiply": _arithmetic(lambda one, other: one * other),
    "divide": _arithmetic(_divide),
    "modulo": _arithmetic(lambda one, other: one % other),
    "minimum": _arithmetic(min),
    "maximum": _arithmetic(max),
}
