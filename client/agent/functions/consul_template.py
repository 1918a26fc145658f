"""consul-template's helper functions."""

import base64
import hashlib
import hmac
import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import yaml

from holdfast.client.agent.functions import formats, regexp
from holdfast.common.gotemplate.functions import Function
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.values import (
    JsonNumber,
    Method,
    StringMap,
    Struct,
    from_bytes,
    is_number,
    numeric,
    text,
    to_bytes,
)
from holdfast.common.unpadded_base64 import decode_unpadded

LOOP_MAX = 100_000


def new_scratch() -> Struct:
    """Return an empty `scratch`: storage that lasts for one rendering of one template."""
    values: dict[str, Any] = {}

    def store(target: dict[str, Any], key: str, value: Any, *, replace: bool) -> str:
        if replace or key not in target:
            target[key] = value
        return ""

    methods: dict[str, Function] = {
        "Key": lambda key: key in values,
        "Get": values.get,
        "Set": partial(store, values, replace=True),
        "SetX": partial(store, values, replace=False),
        "MapSet": lambda name, key, value: store(values.setdefault(name, {}), key, value, replace=True),
        "MapSetX": lambda name, key, value: store(values.setdefault(name, {}), key, value, replace=False),
        "MapValues": lambda name: [values[name][key] for key in sorted(values.get(name, ()))],
    }
    return Struct({}, {name: Method(function) for name, function in methods.items()})


def encode_base64(value: str, alphabet: bytes = b"+/") -> str:
    """Encode a string's bytes in base64."""
    return base64.b64encode(to_bytes(value), alphabet).decode()


def decode_base64(value: str, alphabet: bytes = b"+/") -> str:
    """Decode base64, which may be wrapped and may lack its padding. Raises TemplateError."""
    data = "".join(value.split())
    try:
        return from_bytes(decode_unpadded(data, alphabet))
    except ValueError:
        raise TemplateError("the value is not valid base64") from None


def hex_digest(algorithm: str, value: str) -> str:
    """Return the hash of a string's bytes."""
    return hashlib.new(algorithm, to_bytes(value), usedforsecurity=False).hexdigest()


def change_case(convert: Callable[[str], str], value: str) -> str:
    """Convert each character separately, as Go does: "ß" has no upper case."""
    return "".join(converted if len(converted := convert(character)) == 1 else character for character in value)


def split_string(separator: str, value: str) -> list[str]:
    """Split a string at a separator, or into characters if the separator is empty."""
    return value.split(separator) if separator else list(value)


def merge_maps(target: Mapping[str, Any], source: Mapping[str, Any], *, override: bool = False) -> dict[str, Any]:
    """Merge two maps recursively. Without `override`, only missing and empty values of `target` are replaced."""
    merged = dict(target)
    for key, value in source.items():
        if isinstance(merged.get(key), Mapping) and isinstance(value, Mapping):
            merged[key] = merge_maps(merged[key], value, override=override)
        elif override or not merged.get(key):
            merged[key] = value
    return merged


def divide(dividend: Any, divisor: Any) -> Any:
    """Divide two numbers. The quotient of integers is rounded toward zero."""
    if isinstance(dividend, int) and isinstance(divisor, int):
        return abs(dividend) // abs(divisor) * (1 if (dividend < 0) == (divisor < 0) else -1)
    return dividend / divisor


def remainder(dividend: Any, divisor: Any) -> Any:
    """Return the remainder of a division, which has the sign of the dividend."""
    return abs(dividend) % abs(divisor) * (-1 if dividend < 0 else 1)


def _merge_in_place(target: dict[str, Any], source: Mapping[str, Any], *, override: bool = False) -> dict[str, Any]:
    target.update(merge_maps(target, source, override=override))
    return target


def _parser(name: str, parse: Callable[[str], Any]) -> Function:
    def parse_value(value: Any) -> Any:
        try:
            return parse(value)
        except ValueError, TypeError, KeyError, RecursionError, yaml.YAMLError:
            raise TemplateError(f"{name}: the value cannot be parsed") from None

    return parse_value


_BOOLEANS = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("", "0", "f", "F", "false", "FALSE", "False"), False),
}


def _contains(item: Any, container: Any) -> bool:
    """Return whether a list has an element of the same type and value, or a string a substring, or a map a key."""
    if isinstance(container, str | Mapping):
        return isinstance(item, str) and item in container
    elements = container or ()
    if is_number(item):
        return any(is_number(numeric(element)) and numeric(element) == item for element in elements)
    return any(
        element == item and isinstance(element, JsonNumber) == isinstance(item, JsonNumber) for element in elements
    )


def _explode_map(flat: Mapping[str, Any]) -> dict[str, Any]:
    """Turn keys such as "a/b" into nested maps."""
    root: dict[str, Any] = {}
    for path in sorted(flat):
        *parents, key = path.split("/")
        target = root
        for parent in parents:
            target = target.setdefault(parent, {})
        if key:
            target[key] = flat[path]
    return root


def _indent(spaces: int, value: str) -> str:
    return "\n".join(" " * spaces + line if line else line for line in value.split("\n"))


def _loop(*arguments: Any) -> Sequence[int]:
    """Return the integers up to, but excluding, the last argument."""
    bounds = [int(argument or 0) for argument in arguments]
    if len(bounds) not in (1, 2) or len(range(*bounds)) > LOOP_MAX:
        raise TemplateError(f"loop takes one or two numbers, at most {LOOP_MAX:,} apart")
    return range(*bounds)


def _arithmetic(operate: Callable[[Any, Any], Any]) -> Function:
    def calculate(second: Any, first: Any) -> Any:
        """Apply the operation, with the piped value as its left operand."""
        first, second = numeric(first), numeric(second)
        try:
            return operate(first, second)
        except TypeError, ZeroDivisionError:
            raise TemplateError("an operand is not a number, or the divisor is zero") from None

    return calculate


def _split(separator: str, value: str) -> list[str]:
    return split_string(separator, value.strip()) if value.strip() else []


def _split_to_map(between_pairs: str, within_pair: str, value: str) -> StringMap:
    pairs = (pair.partition(within_pair) for pair in _split(between_pairs, value))
    return StringMap({key: element for key, found, element in pairs if found})


def _title(value: str) -> str:
    """Capitalize each word. An underscore, or one apostrophe, period or colon, does not end a word."""
    return re.sub(r"[^\W\d_](?:\w|['.:\u2019](?=\w))*", lambda word: word[0][0].title() + word[0][1:], value)


FUNCTIONS: Mapping[str, Function] = {
    "base64Decode": decode_base64,
    "base64Encode": encode_base64,
    "base64URLDecode": lambda value: decode_base64(value, b"-_"),
    "base64URLEncode": lambda value: encode_base64(value, b"-_"),
    "contains": _contains,
    "in": lambda container, item: _contains(item, container),
    "containsAll": lambda items, container: all(_contains(item, container) for item in items),
    "containsAny": lambda items, container: any(_contains(item, container) for item in items),
    "containsNone": lambda items, container: not any(_contains(item, container) for item in items),
    "containsNotAll": lambda items, container: not all(_contains(item, container) for item in items),
    "explodeMap": _explode_map,
    "mergeMap": _merge_in_place,
    "mergeMapWithOverride": partial(_merge_in_place, override=True),
    "hmacSHA256Hex": lambda message, key: hmac.digest(to_bytes(key), to_bytes(message), "sha256").hex(),
    "indent": _indent,
    "join": lambda separator, values: separator.join(map(text, values)),
    "loop": _loop,
    "md5sum": partial(hex_digest, "md5"),
    "sha256Hex": partial(hex_digest, "sha256"),
    "parseBool": _parser("parseBool", _BOOLEANS.__getitem__),
    "parseFloat": _parser("parseFloat", lambda value: float(0 if value == "" else value)),
    "parseInt": _parser("parseInt", lambda value: int(0 if value == "" else value)),
    "parseUint": _parser("parseUint", lambda value: int(0 if value == "" else value)),
    "parseJSON": _parser("parseJSON", formats.parse_json),
    "parseYAML": _parser("parseYAML", formats.parse_yaml),
    "regexMatch": lambda pattern, value: regexp.compile_pattern(pattern).search(value) is not None,
    "regexReplaceAll": regexp.replace_all,
    "replaceAll": lambda old, new, value: value.replace(old, new),
    "split": _split,
    "splitToMap": _split_to_map,
    "toJSON": formats.to_json,
    "toJSONPretty": partial(formats.to_json, pretty=True),
    "toUnescapedJSON": partial(formats.to_json, escape_html=False),
    "toUnescapedJSONPretty": partial(formats.to_json, pretty=True, escape_html=False),
    "toLower": partial(change_case, str.lower),
    "toUpper": partial(change_case, str.upper),
    "toTitle": _title,
    "toTOML": formats.to_toml,
    "toYAML": formats.to_yaml,
    "trim": lambda characters, value: value.strip(characters),
    "trimPrefix": lambda prefix, value: value.removeprefix(prefix),
    "trimSpace": str.strip,
    "trimSuffix": lambda suffix, value: value.removesuffix(suffix),
    "add": _arithmetic(lambda one, other: one + other),
    "subtract": _arithmetic(lambda one, other: one - other),
    "multiply": _arithmetic(lambda one, other: one * other),
    "divide": _arithmetic(divide),
    "modulo": _arithmetic(remainder),
    "minimum": _arithmetic(min),
    "maximum": _arithmetic(max),
}
