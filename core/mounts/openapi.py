"""The OpenAPI 3.1 document of mounted engines, from their declarations. Pure.

A path of the document is one of the logical tree, below `/v1`, in the form that Vault's HTTP API gives it: GET reads,
GET with `list=true` lists, POST creates and updates, PATCH patches, DELETE deletes.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from holdfast.core.mounts.path_help import capabilities
from holdfast.core.plugin.contract import Guard, OperationSpec, PathSpec
from holdfast.core.plugin.fields import Field, schema_of
from holdfast.core.request import Operation

VERSION = "3.1.0"

_CAPTURE = re.compile(r"\{([a-z_]+)(\.\.\.)?\}")

_VERBS = {
    Operation.READ: "get",
    Operation.LIST: "get",
    Operation.CREATE: "post",
    Operation.UPDATE: "post",
    Operation.PATCH: "patch",
    Operation.DELETE: "delete",
}

_ERRORS = {
    "400": "A member or the path is not as it must be.",
    "403": "There is no valid token, or its policies do not allow this.",
    "404": "There is nothing here.",
    "503": "The node is sealed or has no leader.",
}


@dataclass(frozen=True)
class Mounted:
    """A mount as it is described. path: ends in "/"."""

    path: str
    type: str
    specs: Sequence[PathSpec]


def document(mounts: Sequence[Mounted], *, version: str) -> dict[str, Any]:
    """The document. version: of the build."""
    paths: dict[str, Any] = {}
    for mount in mounts:
        for spec in mount.specs:
            paths.setdefault(_template(mount.path, spec.pattern), _path(mount, spec))
    return {
        "openapi": VERSION,
        "info": {
            "title": "Holdfast",
            "version": version,
            "description": "The paths of the mounts that the token that asked may see.",
        },
        "servers": [{"url": "/v1"}],
        "security": [{"token": []}],
        "paths": dict(sorted(paths.items())),
        "components": {
            "securitySchemes": {"token": {"type": "apiKey", "in": "header", "name": "X-Vault-Token"}},
            "schemas": {"Answer": _ANSWER, "Errors": _REFUSAL},
        },
    }


def _template(mount: str, pattern: str) -> str:
    return "/" + "/".join(part for part in (mount.removesuffix("/"), _CAPTURE.sub(r"{\1}", pattern)) if part)


def _path(mount: Mounted, spec: PathSpec) -> dict[str, Any]:
    found: dict[str, Any] = {"description": spec.help}
    captures = _CAPTURE.findall(spec.pattern)
    if captures:
        found["parameters"] = [
            {
                "name": name,
                "in": "path",
                "required": True,
                "description": spec.captures.get(name, "") + (" It may hold slashes." if rest else ""),
                "schema": {"type": "string"},
            }
            for name, rest in captures
        ]
    for operation, declared in spec.operations.items():
        verb = _VERBS[operation]
        if verb in found and operation is not Operation.LIST and not _is_list(found[verb]):
            continue  # create and update are one request here
        found[verb] = _operation(mount, spec, operation, declared, found.get(verb))
    return found


def _operation(
    mount: Mounted, spec: PathSpec, operation: Operation, declared: OperationSpec, other: Mapping[str, Any] | None
) -> dict[str, Any]:
    """other: what the same verb does already: reading and listing are both a GET."""
    lists = operation is Operation.LIST or _is_list(other)
    found: dict[str, Any] = {
        "operationId": _id(mount.path, spec.pattern, _VERBS[operation]),
        "summary": declared.help if other is None else f"{other['summary']} {declared.help}",
        "tags": [mount.type],
        "responses": _answers(),
        "x-holdfast-capabilities": sorted(
            {*capabilities(spec, operation), *(other or {}).get("x-holdfast-capabilities", ())}
        ),
        "x-holdfast-writes": operation.writes or declared.writes or bool((other or {}).get("x-holdfast-writes")),
    }
    unguarded = declared.action is not None and declared.action.guard is not Guard.TOKEN
    if unguarded or getattr(spec, "unauthenticated", False):
        found["security"] = []
    if operation.writes and operation is not Operation.DELETE:
        schema = schema_of(declared.fields, free_form=declared.free_form)
        if schema["properties"] or declared.free_form:
            found["requestBody"] = {
                "required": bool(schema.get("required")),
                "content": {"application/json": {"schema": schema}},
            }
        return found
    parameters = {one["name"]: one for one in (other or {}).get("parameters", ())}
    for name, field in declared.fields.items():
        parameters.setdefault(name, _query(name, field, required=other is None))
    if lists:
        parameters["list"] = {
            "name": "list",
            "in": "query",
            "required": other is None,
            "description": "true to list.",
            "schema": {"type": "string", "enum": ["true"]},
        }
    if parameters:
        found["parameters"] = list(parameters.values())
    return found


def _is_list(operation: Mapping[str, Any] | None) -> bool:
    return any(parameter["name"] == "list" for parameter in (operation or {}).get("parameters", ()))


def _query(name: str, field: Field, *, required: bool) -> dict[str, Any]:
    return {
        "name": name,
        "in": "query",
        "required": field.required and required,
        "description": field.help,
        "deprecated": bool(field.deprecated),
        "schema": field.schema(),
    }


def _id(mount: str, pattern: str, verb: str) -> str:
    words = re.findall(r"[A-Za-z0-9]+", f"{verb} {mount} {pattern}")
    # Two mounts may differ in their punctuation alone.
    mark = format(sum(ord(c) * (i + 1) for i, c in enumerate(f"{mount} {pattern}")) % 0x10000, "04x")
    return "-".join([*words, mark])


def _answers() -> dict[str, Any]:
    found: dict[str, Any] = {
        "200": {"description": "Done.", "content": {"application/json": {"schema": _ref("Answer")}}},
        "204": {"description": "Done; there is nothing to answer."},
    }
    for code, text in _ERRORS.items():
        found[code] = {"description": text, "content": {"application/json": {"schema": _ref("Errors")}}}
    return found


def _ref(name: str) -> dict[str, str]:
    return {"$ref": f"#/components/schemas/{name}"}


_ANSWER = {
    "type": "object",
    "properties": {
        "request_id": {"type": "string"},
        "lease_id": {"type": "string"},
        "lease_duration": {"type": "integer"},
        "renewable": {"type": "boolean"},
        "data": {"type": ["object", "null"]},
        "auth": {"type": ["object", "null"]},
        "wrap_info": {"type": ["object", "null"]},
        "warnings": {"type": ["array", "null"], "items": {"type": "string"}},
    },
}

_REFUSAL = {"type": "object", "properties": {"errors": {"type": "array", "items": {"type": "string"}}}}
