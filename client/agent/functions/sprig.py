"""Sprig's functions for strings, lists, dictionaries, integers and encodings. Templates call them as `sprig_NAME`."""

import base64
import copy
import math
import posixpath
import re
from collections.abc import Mapping, Sequence
from functools import partial, reduce
from typing import Any, NoReturn

from holdfast.client.agent.functions import consul_template, formats, regexp
from holdfast.client.agent.functions.consul_template import change_case, hex_digest, merge_maps, split_string
from holdfast.common.gotemplate.functions import Function
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.printf import quote, type_name
from holdfast.common.gotemplate.values import StringMap, from_bytes, member, text, to_bytes

_KINDS = {"json.Number": "string", "<nil>": "invalid", "[]interface {}": "slice"}


def _string(value: Any) -> str:
    return text(value, within=True)


def _strings(values: Any) -> list[str]:
    elements = values if isinstance(values, Sequence) and not isinstance(values, str) else [values]
    return [_string(element) for element in elements if element is not None]


def _integer(value: Any) -> int:
    """Convert a value to an integer, or to 0 if that is impossible."""
    try:
        if not isinstance(value, str):
            return int(value)
        digits = re.sub(r"\.0+$", "", value)
        return int(digits, 8 if re.match(r"[-+]?0[0-9]", digits) else 0)
    except TypeError, ValueError:
        return 0


def _float(value: Any) -> float:
    try:
        return float(value)
    except TypeError, ValueError:
        return 0.0


def _kind(value: Any) -> str:
    return "map" if isinstance(value, Mapping) else _KINDS.get(type_name(value), type_name(value))


def _indent(spaces: int, value: str) -> str:
    return " " * spaces + value.replace("\n", "\n" + " " * spaces)


def _truncate(length: int, value: str) -> str:
    return from_bytes(to_bytes(value)[:length] if length >= 0 else to_bytes(value)[length:])


def _parse_json_or_none(source: str) -> Any:
    try:
        return formats.parse_json(source) if source else None
    except ValueError:
        return None


def _dictionary(*items: Any) -> dict[str, Any]:
    return dict(zip(map(_string, items[::2]), (*items[1::2], ""), strict=False))


def _set(target: dict[str, Any], key: str, value: Any) -> dict[str, Any]:
    target[key] = value
    return target


def _unset(target: dict[str, Any], key: str) -> dict[str, Any]:
    target.pop(key, None)
    return target


def _merge(target: dict[str, Any], *sources: Mapping[str, Any], override: bool = False) -> dict[str, Any]:
    target.update(reduce(partial(merge_maps, override=override), sources, target))
    return target


def _dig(*arguments: Any) -> Any:
    *keys, default, value = arguments
    for key in keys:
        if key not in value:
            return default
        value = value[key]
    return value


def _range(*bounds: int) -> list[int]:
    if len(range(*bounds)) > consul_template.LOOP_MAX:
        raise TemplateError(f"a list of integers can have at most {consul_template.LOOP_MAX:,} elements")
    return list(range(*bounds))


def _fail(_message: str) -> NoReturn:
    raise TemplateError("the template called sprig_fail")  # the message could contain a secret


_FUNCTIONS: Mapping[str, Function] = {
    # strings
    "cat": lambda *values: " ".join(_strings(values)),
    "contains": lambda part, value: part in value,
    "hasPrefix": lambda prefix, value: value.startswith(prefix),
    "hasSuffix": lambda suffix, value: value.endswith(suffix),
    "indent": _indent,
    "nindent": lambda spaces, value: "\n" + _indent(spaces, value),
    "join": lambda separator, values: separator.join(_strings(values)),
    "lower": partial(change_case, str.lower),
    "upper": partial(change_case, str.upper),
    "title": lambda value: re.sub(r"\b\w", lambda first: change_case(str.title, first[0]), value),
    "nospace": lambda value: "".join(value.split()),
    "quote": lambda *values: " ".join(map(quote, _strings(values))),
    "squote": lambda *values: " ".join(f"'{value}'" for value in _strings(values)),
    "repeat": lambda count, value: value * count,
    "replace": lambda old, new, value: value.replace(old, new),
    "split": lambda separator, value: StringMap(
        {f"_{index}": part for index, part in enumerate(split_string(separator, value))}
    ),
    "splitList": split_string,
    "substr": lambda start, end, value: from_bytes(to_bytes(value)[max(start, 0) : end if end >= 0 else None]),
    "trim": str.strip,
    "trimAll": lambda characters, value: value.strip(characters),
    "trimPrefix": lambda prefix, value: value.removeprefix(prefix),
    "trimSuffix": lambda suffix, value: value.removesuffix(suffix),
    "trunc": _truncate,
    "base": lambda path: posixpath.basename(path.rstrip("/")) or ("/" if path else "."),
    "dir": lambda path: posixpath.normpath(posixpath.dirname(path)),
    "ext": lambda path: "".join(re.findall(r"\.[^./]*\Z", path)),
    "regexMatch": consul_template.FUNCTIONS["regexMatch"],
    "regexFind": lambda pattern, value: next((match[0] for match in regexp.find_all(pattern, value)), ""),
    "regexFindAll": lambda pattern, value, count: [match[0] for match in regexp.find_all(pattern, value)][
        : count if count >= 0 else None
    ],
    "regexReplaceAll": lambda pattern, value, replacement: regexp.replace_all(pattern, replacement, value),
    "regexReplaceAllLiteral": lambda pattern, value, new: regexp.replace_all(pattern, new, value, literal=True),
    "regexQuoteMeta": lambda value: re.sub(r"[\\.+*?()|\[\]{}^$]", r"\\\g<0>", value),
    # encodings
    "b32enc": lambda value: base64.b32encode(to_bytes(value)).decode(),
    "b32dec": lambda value: from_bytes(base64.b32decode(value)),
    "b64enc": consul_template.encode_base64,
    "b64dec": consul_template.decode_base64,
    "sha1sum": partial(hex_digest, "sha1"),
    "sha256sum": partial(hex_digest, "sha256"),
    "sha512sum": partial(hex_digest, "sha512"),
    "fromJson": _parse_json_or_none,
    "mustFromJson": consul_template.FUNCTIONS["parseJSON"],
    "toJson": formats.to_json,
    "toPrettyJson": partial(formats.to_json, pretty=True),
    "toRawJson": partial(formats.to_json, escape_html=False),
    # types and defaults
    "all": lambda *values: all(values),
    "any": lambda *values: any(values),
    "coalesce": lambda *values: next(filter(None, values), None),
    "default": lambda default, value=None: value or default,
    "empty": lambda value: not value,
    "fail": _fail,
    "ternary": lambda if_true, if_false, condition: if_true if condition else if_false,
    "atoi": lambda value: int(value) if re.fullmatch(r"[-+]?[0-9]+", value) else 0,
    "float64": _float,
    "int": _integer,
    "int64": _integer,
    "toString": _string,
    "toStrings": _strings,
    "kindIs": lambda kind, value: _kind(value) == kind,
    "kindOf": _kind,
    "typeIs": lambda name, value: type_name(value) == name,
    "typeOf": type_name,
    # integers
    "add": lambda *values: sum(map(_integer, values)),
    "add1": lambda value: _integer(value) + 1,
    "sub": lambda one, other: _integer(one) - _integer(other),
    "mul": lambda *values: math.prod(map(_integer, values)),
    "div": lambda one, other: consul_template.divide(_integer(one), _integer(other)),
    "mod": lambda one, other: consul_template.remainder(_integer(one), _integer(other)),
    "max": lambda *values: max(map(_integer, values)),
    "min": lambda *values: min(map(_integer, values)),
    "ceil": lambda value: float(math.ceil(_float(value))),
    "floor": lambda value: float(math.floor(_float(value))),
    "until": lambda count: _range(0, count, 1 if count >= 0 else -1),
    "untilStep": _range,
    # lists
    "list": lambda *values: list(values),
    "append": lambda values, value: [*values, value],
    "prepend": lambda values, value: [value, *values],
    "compact": lambda values: list(filter(None, values)),
    "concat": lambda *lists: [value for values in lists for value in values],
    "first": lambda values: values[0] if values else None,
    "last": lambda values: values[-1] if values else None,
    "initial": lambda values: values[:-1],
    "rest": lambda values: values[1:],
    "has": lambda value, values: value in (values or ()),
    "reverse": lambda values: values[::-1],
    "slice": lambda values, start=0, end=None: values[start:end],
    "sortAlpha": lambda values: sorted(_strings(values)),
    "uniq": lambda values: [value for index, value in enumerate(values) if value not in values[:index]],
    "without": lambda values, *omitted: [value for value in values if value not in omitted],
    # dictionaries
    "dict": _dictionary,
    "deepCopy": copy.deepcopy,
    "dig": _dig,
    "get": lambda source, key: member(source, key) if key in source else "",
    "set": _set,
    "unset": _unset,
    "hasKey": lambda source, key: key in (source or ()),
    "keys": lambda *sources: [key for source in sources for key in sorted(source)],
    "values": lambda source: [source[key] for key in sorted(source)],
    "merge": _merge,
    "mergeOverwrite": partial(_merge, override=True),
    "omit": lambda source, *keys: {key: value for key, value in source.items() if key not in keys},
    "pick": lambda source, *keys: {key: value for key, value in source.items() if key in keys},
    "pluck": lambda key, *sources: [source[key] for source in sources if key in source],
}

FUNCTIONS: Mapping[str, Function] = {f"sprig_{name}": function for name, function in _FUNCTIONS.items()}
