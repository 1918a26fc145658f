"""The operations in the OpenAPI documents of Holdfast and of a real Vault."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from support.processes.http_node import Node
from support.servers.vault_server import vault_server

from holdfast.core.mounts.undeclared_parameters import Endpoint

Json = dict[str, Any]

CAPTURE = re.compile(r"\{[^}]*\}")
NOT_IN_VAULT = {"transform"}
"""Engines that Vault's Community edition does not have."""


@dataclass(frozen=True)
class Operation:
    """An operation of an OpenAPI document. greedy: the last capture may contain slashes."""

    verb: str
    path: str
    parameters: Json
    free_form: bool
    greedy: bool
    lists_only: bool
    is_public: bool

    def serves(self, other: Operation) -> bool:
        pattern = "[^/]+".join(map(re.escape, CAPTURE.split(self.path))) + (".*" if self.greedy else "")
        return self.verb == other.verb and re.fullmatch(pattern, CAPTURE.sub("x", other.path)) is not None

    @property
    def endpoint(self) -> Endpoint:
        """The mount's type and the path below the mount."""
        *mount, pattern = f"{self.path}/".split("/", 2 if self.path.startswith("auth/") else 1)
        return Endpoint("kv" if mount == ["secret"] else "/".join(mount), pattern.removesuffix("/"))


def operations(document: Json) -> Iterator[Operation]:
    for path, item in document["paths"].items():
        captures = item.get("parameters", [])
        greedy = path.endswith("}") and any("x-holdfast-allows-slashes" in one.get("schema", {}) for one in captures)
        for verb in item.keys() & {"get", "post", "patch", "delete"}:
            schema = item[verb].get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
            if "$ref" in schema:
                schema = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
            query = {
                parameter["name"]: parameter.get("schema", {})
                for parameter in (*captures, *item[verb].get("parameters", ()))
                if parameter["in"] == "query" and parameter["name"] != "list"
            }
            parameters = {**schema.get("properties", {}), **query}
            free_form = schema.get("additionalProperties") is True
            lists_only = any(
                entry["name"] == "list" and entry.get("required") for entry in item[verb].get("parameters", ())
            )
            is_public = item[verb].get("security") == []
            yield Operation(verb, path.strip("/"), parameters, free_form, greedy, lists_only, is_public)


def simplify_schema(schema: Json) -> Json:
    """Return a schema with one type, like Vault's."""
    types = schema.get("type", "string")
    if isinstance(types, str):
        return schema
    if {"integer", "string"} <= set(types) or "number" in types:
        return schema | {"type": "integer", "format": "duration"}
    return schema | {"type": next((name for name in ("object", "array") if name in types), types[0])}


def both_documents(node: Node) -> tuple[list[Operation], list[Operation]]:
    """Mount every engine and auth method in both products. Return Holdfast's operations and Vault's."""
    catalog = node.read("sys/plugins/catalog")
    mounts: dict[str, Json] = {f"sys/mounts/{name}": {"type": name} for name in set(catalog["secret"]) - NOT_IN_VAULT}
    mounts |= {f"sys/auth/{name}": {"type": name} for name in set(catalog["auth"]) - {"token"}}
    mounts["sys/mounts/kv"]["options"] = {"version": "1"}  # version 2 is at secret/
    with vault_server() as vault:
        for path, data in mounts.items():
            node.write(path, **data)
            vault.client.write_data(path, data=data)
        theirs = list(operations(vault.client.read("sys/internal/specs/openapi")))
    return list(operations(node.read("sys/internal/specs/openapi"))), theirs
