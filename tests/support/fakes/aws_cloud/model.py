"""Parses a request of AWS's query protocol, and validates it against botocore's model."""

import functools
import re
from typing import Any

import botocore.session

_SERVICES = {"2010-05-08": "iam", "2011-06-15": "sts"}


class InvalidRequest(Exception):
    """The API model does not allow a request."""


@functools.cache
def _load_service(name: str) -> Any:
    return botocore.session.Session().get_service_model(name)


def parse_call(form: dict[str, str]) -> tuple[Any, dict[str, Any]]:
    """Return the operation's model and its parameters. Raises InvalidRequest."""
    unread = dict(form)
    service = _SERVICES.get(unread.pop("Version", ""))
    action = unread.pop("Action", "")
    if service is None or action not in _load_service(service).operation_names:
        raise InvalidRequest("the API has no such action")
    operation = _load_service(service).operation_model(action)
    parameters = _read_structure(operation.input_shape, "", unread) if operation.input_shape else {}
    if unread:
        raise InvalidRequest(f"unknown parameters {sorted(unread)}")
    return operation, parameters


def _is_present(name: str, unread: dict[str, str]) -> bool:
    return any(f"{key}.".startswith(f"{name}.") for key in unread)


def _read_structure(shape: Any, prefix: str, unread: dict[str, str]) -> dict[str, Any]:
    fields = {}
    for name, member in shape.members.items():
        if _is_present(prefix + name, unread):
            fields[name] = _read_value(member, prefix + name, unread)
        elif name in shape.required_members:
            raise InvalidRequest(f"{prefix}{name} is missing")
    return fields


def _read_value(shape: Any, name: str, unread: dict[str, str]) -> Any:
    """Unlike botocore's own validator, this also checks maximums, patterns and enumerations."""
    if shape.type_name == "structure":
        return _read_structure(shape, f"{name}.", unread)
    value: Any = unread.pop(name, "")
    if shape.type_name == "list":
        value = []
        while _is_present(item := f"{name}.member.{len(value) + 1}", unread):
            value.append(_read_value(shape.member, item, unread))
    elif shape.type_name == "integer":
        value = int(value)
    limits = shape.metadata
    size = value if isinstance(value, int) else len(value)
    if not limits.get("min", size) <= size <= limits.get("max", size):
        raise InvalidRequest(f"{name} is out of range")
    if value not in limits.get("enum", [value]) or ("pattern" in limits and not _matches(limits["pattern"], value)):
        raise InvalidRequest(f"invalid value of {name}")
    return value


def _matches(pattern: str, value: str) -> bool:
    """The patterns are Java's, where only the classes of Unicode, which Python lacks, match more than ASCII."""
    translated = pattern.replace(r"\p{L}", r"\w").replace(r"\p{N}", r"\d").replace(r"\p{Z}", " ")
    return re.fullmatch(translated, value, re.ASCII if translated == pattern else re.UNICODE) is not None
