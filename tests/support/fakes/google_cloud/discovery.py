"""Finds a request's method in Google's discovery documents, and validates its parameters and body."""

import functools
import importlib.resources
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

_TYPES = {"string": str, "integer": int, "number": int | float, "boolean": bool, "array": list, "object": dict}
_VERSION = re.compile(r"/(v\d\w*|beta|alpha)/")


class InvalidRequest(Exception):
    """The API model does not allow a request."""


@dataclass(frozen=True, kw_only=True)
class Call:
    """A valid request."""

    method_id: str
    resource: str
    """The path after the API's version, without a custom verb such as `:getIamPolicy`."""
    parameters: Mapping[str, str]
    body: Any


def parse_call(verb: str, path: str, query: Mapping[str, list[str]], body: Any) -> Call:
    """Raises InvalidRequest. path: begins with the first label of the service's host name."""
    _, host, rest = path.split("/", 2)
    version = _VERSION.search(path)
    if version is None:
        raise InvalidRequest("the path has no version")
    document = _load_document(re.sub(r".*-|\..*", "", host), version[1])
    for method in _list_methods(document):
        captures = _match_path(document["servicePath"], method, rest) if method["httpMethod"] == verb else None
        if captures is None:
            continue
        _check_query(document["parameters"] | method.get("parameters", {}), query)
        if "request" in method:
            _check_value(document["schemas"], method["request"], body, "body")
        elif body:
            raise InvalidRequest("the method has no body")
        return Call(
            method_id=method["id"],
            resource=re.sub(r"(:[a-zA-Z]+|/[gs]etIamPolicy|/iam)$", "", path[version.end() :]),
            parameters=captures | {name: values[0] for name, values in query.items()},
            body=body or {},
        )
    raise InvalidRequest("the API has no such method")


@functools.cache
def _load_document(service: str, version: str) -> Any:
    file = importlib.resources.files("googleapiclient") / f"discovery_cache/documents/{service}.{version}.json"
    if not file.is_file():
        raise InvalidRequest(f"there is no API {service} {version}")
    return json.loads(file.read_bytes())


def _list_methods(resource: Any) -> Iterator[Any]:
    yield from resource.get("methods", {}).values()
    for child in resource.get("resources", {}).values():
        yield from _list_methods(child)


@functools.cache
def _compile_template(template: str) -> re.Pattern[str]:
    """Only `{+name}` can contain slashes (RFC 6570). No variable includes a custom verb."""
    pattern = re.sub(r"\{\+(\w+)\}", r"(?P<\1>.+)", template)
    pattern = re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", pattern)
    return re.compile(pattern if ":" in template else rf"(?!.*:[a-z]+[A-Z]\w*$){pattern}")


def _match_path(prefix: str, method: Any, path: str) -> dict[str, str] | None:
    match = _compile_template(prefix + method["path"]).fullmatch(path)
    if match is None:
        return None
    for name, value in match.groupdict().items():
        if not re.fullmatch(method["parameters"][name].get("pattern", ".+"), value):
            return None
    return match.groupdict()


def _check_query(declared: Mapping[str, Any], query: Mapping[str, list[str]]) -> None:
    for name, values in query.items():
        if declared.get(name, {}).get("location") != "query":
            raise InvalidRequest(f"unknown parameter {name}")
        if not set(values) <= set(declared[name].get("enum", values)):
            raise InvalidRequest(f"invalid value of {name}")
    for name, parameter in declared.items():
        if parameter.get("required") and parameter["location"] == "query" and name not in query:
            raise InvalidRequest(f"{name} is missing")


def _check_value(schemas: Mapping[str, Any], schema: Any, value: Any, name: str) -> None:
    schema = schemas[schema["$ref"]] if "$ref" in schema else schema
    if value is None or schema["type"] == "any":
        return
    if not isinstance(value, _TYPES[schema["type"]]) or value not in schema.get("enum", [value]):
        raise InvalidRequest(f"invalid value of {name}")
    if isinstance(value, list):
        for item in value:
            _check_value(schemas, schema["items"], item, name)
    elif isinstance(value, dict):
        for key, item in value.items():
            member = schema.get("properties", {}).get(key) or schema.get("additionalProperties")
            if member is None:
                raise InvalidRequest(f"unknown field {name}.{key}")
            _check_value(schemas, member, item, f"{name}.{key}")
