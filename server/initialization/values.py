"""Sources: OpenBao's `eval_source` objects, which stand for a variable, a file, or a field of an earlier request.

Their values are often secrets, so no error quotes one.
"""

import os
from collections.abc import Callable, Container, Mapping
from pathlib import Path
from typing import Any

import msgspec

from holdfast.common.text_files import decode_exact
from holdfast.proto.errors import InvalidArgument

History = Mapping[str, Mapping[str, Any]]
"""The `request` and the `response` of each completed request, by its lower-case name."""

_TYPES: Mapping[str, Any] = {
    "string": str,
    "int": int,
    "float64": float,
    "bool": bool,
    "[]string": list[str],
    "map": dict,
    "map[string]any": dict,
    "map[string]interface{}": dict,
    "any": Any,
    "interface{}": Any,
}


class _Source(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, tag_field="eval_source"):
    eval_type: str = "any"


class _Variable(_Source, frozen=True, kw_only=True, tag="env"):
    env_var: str
    require_present: bool = False


class _File(_Source, frozen=True, kw_only=True, tag="file"):
    path: str


class _Field(_Source, frozen=True, kw_only=True):
    name: str
    field_selector: str | list[str | int]
    initialize_name: str = ""

    @property
    def key(self) -> str:
        return f"{self.initialize_name}.{self.name}".lstrip(".").lower()


class _RequestField(_Field, frozen=True, kw_only=True, tag="request"):
    name: str = msgspec.field(name="request_name")


class _ResponseField(_Field, frozen=True, kw_only=True, tag="response"):
    name: str = msgspec.field(name="response_name")


_AnySource = _Variable | _File | _RequestField | _ResponseField


def check_sources(value: Any, earlier: Container[str]) -> bool:
    """Check the sources in a value without reading them, and return whether it has any. Raises InvalidArgument."""
    sources: list[_AnySource] = []
    _replace_sources(value, sources.append)
    for source in sources:
        if isinstance(source, _Field) and source.key not in earlier:
            raise InvalidArgument(f"no earlier request is named {source.key}")
    return bool(sources)


def evaluate(value: Any, history: History) -> Any:
    """Return a value with its sources read. Blocks, and raises InvalidArgument."""
    return _replace_sources(value, lambda source: _convert(_read(source, history), source.eval_type))


def _replace_sources(value: Any, replace: Callable[[_AnySource], Any]) -> Any:
    if isinstance(value, list):
        return [_replace_sources(element, replace) for element in value]
    if not isinstance(value, dict):
        return value
    if "eval_source" not in value:
        return {name: _replace_sources(member, replace) for name, member in value.items()}
    try:
        source: _AnySource = msgspec.convert(value, _AnySource, strict=False)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"not a valid env, file, request or response source: {error}") from None
    if source.eval_type not in _TYPES:
        raise InvalidArgument(f"eval_type must be one of {', '.join(_TYPES)}")
    return replace(source)


def _read(source: _AnySource, history: History) -> Any:
    if isinstance(source, _Variable):
        if source.require_present and source.env_var not in os.environ:
            raise InvalidArgument(f"the environment variable {source.env_var} is not set")
        return os.environ.get(source.env_var, "")
    if isinstance(source, _File):
        try:
            return decode_exact(Path(source.path).read_bytes(), source.path, InvalidArgument)
        except OSError as error:
            raise InvalidArgument(f"{source.path} cannot be read: {error.strerror}") from None
    part = "request" if isinstance(source, _RequestField) else "response"
    selector = source.field_selector
    try:
        value = history[source.key][part]
        for name in [selector] if isinstance(selector, str) else selector:
            value = value[name]
    except LookupError, TypeError:
        raise InvalidArgument(f"the {part} of {source.key} has no field {selector}") from None
    return value


def _convert(value: Any, eval_type: str) -> Any:
    if eval_type == "string" and isinstance(value, int | float):
        return msgspec.json.encode(value).decode()
    try:
        return msgspec.convert(value, _TYPES[eval_type], strict=False)
    except msgspec.ValidationError:
        raise InvalidArgument(f"the value of a source does not have its eval_type, {eval_type}") from None
