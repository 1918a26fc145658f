"""The reference of HTTP paths, from the OpenAPI document of a temporary node.

Only a running node declares all of `sys/`, because those paths are bound to its Raft group and its seal.
"""

import functools
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from support.processes.http_node import Node

from reference.markdown import literal, page, prose, table

Json = dict[str, Any]

INTRODUCTION = """\
Paths are relative to `/v1/` and shown with each engine and auth method at its default mount path. The same paths work
with `holdfast read`, `write`, `list` and `delete`, with the [gRPC API](../grpc.md), and in policies. POST and PUT are
equivalent, and LIST is also GET with `list=true`. Parameters of GET, LIST and DELETE go in the query string; all others
go in a JSON body. A duration is a number of seconds or a string such as `1h30m`. A positive one is at least a second.
A list can also be a comma-separated
string. Response fields are not listed.

[Vault API compatibility](../vault-api.md) describes headers, pagination and the differences from Vault."""


def pages() -> dict[str, str]:
    """Return one page for each mount and an index, by file name."""
    groups: dict[str, Json] = {}
    for path, item in sorted(openapi_paths().items()):
        segments = path.strip("/").split("/")
        groups.setdefault("/".join(segments[: 2 if segments[0] == "auth" else 1]), {})[path] = item
    result, index = {}, []
    for mount, paths in sorted(groups.items()):
        name = f"{mount.replace('/', '-')}.md"
        title = {"secret": "`secret/` (KV version 2)", "kv": "`kv/` (KV version 1)"}.get(mount, f"`{mount}/`")
        blocks = [block for path, item in paths.items() for block in _path_blocks(path, item)]
        result[f"api/{name}"] = page(f"HTTP API: {title}", "See the [conventions](README.md) for all paths.", *blocks)
        index.append([f"[{title}]({name})", str(len(paths))])
    return result | {"api/README.md": page("HTTP API", INTRODUCTION, table(["mount", "paths"], index))}


@functools.cache
def openapi_paths() -> Json:
    """Return the OpenAPI paths of a node on which every engine and auth method is mounted."""
    with tempfile.TemporaryDirectory() as folder, Node(Path(folder, "node"), vault_mode=False) as node:
        catalog = node.read("sys/plugins/catalog")
        node.write("sys/mounts/kv", type="kv", options={"version": "1"})
        for kind, mount_table in (("secret", "mounts"), ("auth", "auth")):
            for name in sorted(set(catalog[kind]) - {"kv", "token"}):
                node.write(f"sys/{mount_table}/{name}", type=name)
        return dict(node.read("sys/internal/specs/openapi")["paths"])


def _path_blocks(path: str, item: Json) -> Iterator[str]:
    yield f"## `{path.lstrip('/')}`\n{prose(item['description'])}"
    yield "\n".join(
        f"- `{{{capture['name']}}}`: {prose(capture['description'])}" for capture in item.get("parameters", ())
    )
    previous = ""
    for verb in ("get", "post", "patch", "delete"):
        if operation := item.get(verb):
            yield f"**{_method(verb, operation)}**: {prose(operation['summary'])} {_describe_access(operation)}"
            parameters = table(["parameter", "type", "default", "description"], _parameter_rows(operation))
            yield "The parameters are the same as above." if parameters and parameters == previous else parameters
            previous = parameters


def _describe_access(operation: Json) -> str:
    if operation.get("security") == []:
        return "No token is required."
    if capabilities := operation["x-holdfast-capabilities"]:
        return f"Capabilities: {', '.join(map(literal, capabilities))}."
    # Every token may use the path, or its handler authorizes each step on other paths.
    return "The token needs no capability on this path."


def _method(verb: str, operation: Json) -> str:
    for parameter in operation.get("parameters", ()):
        if parameter["name"] == "list":
            return "LIST" if parameter["required"] else "GET, LIST"
    return verb.upper()


def _parameter_rows(operation: Json) -> Iterator[list[str]]:
    for parameter in operation.get("parameters", ()):
        if parameter["name"] != "list":
            yield _row(parameter["name"], parameter["schema"] | parameter, required=parameter["required"])
    if body := operation.get("requestBody"):
        yield from _property_rows("", body["content"]["application/json"]["schema"])


def _property_rows(prefix: str, schema: Json) -> Iterator[list[str]]:
    for name, inner in schema.get("properties", {}).items():
        yield _row(prefix + name, inner, required=name in schema.get("required", ()))
        yield from _property_rows(f"{prefix}{name}.", inner)
        yield from _property_rows(f"{prefix}{name}[].", inner.get("items", {}))


def _row(name: str, schema: Json, *, required: bool) -> list[str]:
    notes = [prose(schema.get("description", ""))]
    if choices := [choice for choice in schema.get("enum", schema.get("items", {}).get("enum", ())) if choice != ""]:
        notes.append(f"Values: {', '.join(map(literal, choices))}.")
    if "maximum" in schema:
        notes.append(f"Range: {schema.get('minimum', 0)} to {schema['maximum']}.")
    if schema.get("deprecated"):
        notes.append("Deprecated.")
    default = literal(schema["default"]) if "default" in schema else ""
    return [f"`{name}`", _type_name(schema), "required" if required else default, " ".join(notes)]


def is_duration(schema: Json) -> bool:
    """Return whether a parameter's schema is that of a duration."""
    return schema.get("type") == ["string", "integer"] and "examples" in schema


def _type_name(schema: Json) -> str:
    declared = schema.get("type", "any")
    types = [declared] if isinstance(declared, str) else declared
    if is_duration(schema):
        return "duration"
    if "object" in types:
        return "object"
    return "list" if "array" in types else " or ".join(types)
