"""Generates the OpenAPI 3.1 document from the path declarations of mounted engines.

Paths are below `/v1`, with Vault's HTTP mapping: GET reads, GET with `list=true` lists, POST creates and updates, PATCH
patches and DELETE deletes.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from holdfast.core.mounts.path_help import capabilities, needs_token
from holdfast.core.plugin.fields import Field, Text, form_schema, schema_of
from holdfast.core.plugin.internal.contract import OperationSpec, PathSpec
from holdfast.core.plugin.internal.labels import path_label
from holdfast.core.plugin.presentation import Capture, EnginePresentation
from holdfast.core.request import Operation

VERSION = "3.1.0"

_CAPTURE = re.compile(r"\{([a-z_]+)(\.\.\.)?\}")
_END_OF_CLAUSE = re.compile(r"[.,:](?: |$)")

_VERBS = {
    Operation.READ: "get",
    Operation.LIST: "get",
    Operation.CREATE: "post",
    Operation.UPDATE: "post",
    Operation.PATCH: "patch",
    Operation.DELETE: "delete",
}

_TUNING = {
    "sys/mounts/{path...}": ("mounts/{path...}/tune", "mounts/auth/{path...}/tune"),
    "sys/auth/{path...}": ("auth/{path...}/tune",),
}
"""The tuning paths, by the declaration that serves them. A pattern cannot have a literal after `{path...}`."""

_ERRORS = {
    "400": "A parameter or the path is invalid.",
    "403": "The token is missing or invalid, or its policies deny the request.",
    "404": "Not found.",
    "503": "The node is sealed or has no leader.",
}

_UNDECLARED = EnginePresentation()


@dataclass(frozen=True)
class Mounted:
    """A mount to describe. path: ends in "/"."""

    path: str
    type: str
    specs: Sequence[PathSpec]
    presentation: EnginePresentation = _UNDECLARED


def document(mounts: Sequence[Mounted], *, version: str) -> dict[str, Any]:
    """Return the OpenAPI document. version: the Holdfast version."""
    paths: dict[str, Any] = {}
    for mount in mounts:
        for spec in mount.specs:
            paths.setdefault(_template(mount.path, spec.pattern), _path(mount, spec))
        for spec in mount.specs:
            for variant in _variants(mount, spec):
                paths.setdefault(_template(mount.path, variant.pattern), _path(mount, variant))
    return {
        "openapi": VERSION,
        "info": {
            "title": "Holdfast",
            "version": version,
            "description": "The paths of the mounts that are visible to the requesting token.",
        },
        "servers": [{"url": "/v1"}],
        "security": [{"token": []}],
        "paths": dict(sorted(paths.items())),
        "x-holdfast-response-fields": {
            mount.path: {one.name: one.describe() for one in mount.presentation.response_fields}
            for mount in mounts
            if mount.presentation.response_fields
        },
        "components": {
            "securitySchemes": {"token": {"type": "apiKey", "in": "header", "name": "X-Vault-Token"}},
            "schemas": {"Answer": _RESPONSE_SCHEMA, "Errors": _ERROR_SCHEMA},
        },
    }


def _variants(mount: Mounted, spec: PathSpec) -> Iterator[PathSpec]:
    """Yield the extra OpenAPI paths of a declaration: its `/tune` paths, and its list path without the last capture."""
    operations: dict[Operation, OperationSpec] = {
        operation: declared for operation, declared in spec.operations.items() if operation is not Operation.DELETE
    }
    for pattern in _TUNING.get(mount.path + spec.pattern, ()):
        yield replace(spec, pattern=pattern, operations=operations)
    if spec.pattern.endswith("...}") and Operation.LIST in spec.operations:  # a list may leave the capture empty
        listing = {Operation.LIST: spec.operations[Operation.LIST]}
        yield replace(spec, pattern=spec.pattern.rpartition("/")[0], operations=listing)


def _template(mount: str, pattern: str) -> str:
    return "/" + "/".join(part for part in (mount.removesuffix("/"), _CAPTURE.sub(r"{\1}", pattern)) if part)


def _path(mount: Mounted, spec: PathSpec) -> dict[str, Any]:
    result: dict[str, Any] = {"description": spec.help, "x-holdfast-mount": mount.path}
    captures = _CAPTURE.findall(spec.pattern)
    if captures:
        result["parameters"] = [
            {
                "name": name,
                "in": "path",
                "required": True,
                "description": spec.captures.get(name, "") + (" May contain slashes." if rest else ""),
                "schema": _capture_schema(name, spec.captures.get(name, ""), allows_slashes=bool(rest)),
            }
            for name, rest in captures
        ]
    else:
        own_name = spec.pattern or mount.path.split("/")[-2]
        result["x-holdfast-label"] = spec.label or path_label(own_name, is_list=Operation.LIST in spec.operations)
        if spec.pattern in mount.presentation.hidden_lists:
            result["x-holdfast-listing"] = "hidden"
        elif spec.pattern and spec.pattern == mount.presentation.main_list:
            result["x-holdfast-listing"] = "main"
    for operation, declared in spec.operations.items():
        verb = _VERBS[operation]
        if verb in result and operation is not Operation.LIST and not _is_list(result[verb]):
            continue  # create and update are both POST
        result[verb] = _operation(mount, spec, operation, declared, result.get(verb))
    return result


def _capture_schema(name: str, text: str, *, allows_slashes: bool) -> dict[str, Any]:
    capture = text if isinstance(text, Capture) else Capture(text)
    schema = form_schema(
        name, Text(text, required=True, choices=capture.choices, refers_to=capture.refers_to, label=capture.label)
    )
    return schema | ({"x-holdfast-allows-slashes": True} if allows_slashes else {})


def _presentation(spec: PathSpec, operation: Operation, declared: OperationSpec) -> dict[str, Any]:
    """Return the extensions that tell a client how to offer an operation. Those that are false or empty are omitted."""
    shown = declared.presentation
    read = spec.operations.get(Operation.READ)
    is_object = read is not None and not read.writes and read.handler != declared.handler
    stores = _VERBS[operation] == "post" and (is_object or bool(shown.id_field))
    extensions = {
        "x-holdfast-label": _END_OF_CLAUSE.split(declared.help)[0],
        "x-holdfast-creates": stores and shown.creates,
        "x-holdfast-edits": stores and shown.edits,
        "x-holdfast-id-field": shown.id_field,
        "x-holdfast-primary": shown.primary,
        "x-holdfast-unconfirmed": declared.reads or not shown.confirm,
        "x-holdfast-no-form": not shown.has_form,
    }
    return {name: value for name, value in extensions.items() if value}


def _operation(
    mount: Mounted, spec: PathSpec, operation: Operation, declared: OperationSpec, other: Mapping[str, Any] | None
) -> dict[str, Any]:
    """Describe an operation. other: an existing description of the same verb, since read and list are both GET."""
    lists = operation is Operation.LIST or _is_list(other)
    summaries = [declared.help] if other is None else [other["summary"], declared.help]
    result: dict[str, Any] = {
        "operationId": _id(mount.path, spec.pattern, _VERBS[operation]),
        "summary": " ".join(dict.fromkeys(summaries)),
        "tags": [mount.type],
        "responses": _responses(),
        "x-holdfast-capabilities": sorted(
            {*capabilities(spec, operation), *(other or {}).get("x-holdfast-capabilities", ())}
        ),
        "x-holdfast-writes": operation.writes or declared.writes or bool((other or {}).get("x-holdfast-writes")),
        **_presentation(spec, operation, declared),
    }
    if not needs_token(spec, operation):
        result["security"] = []
    if operation.writes and operation is not Operation.DELETE:
        result["x-holdfast-partial-update"] = operation is Operation.PATCH or _is_partial_update(declared)
        if declared.presentation.vault_resets and operation is not Operation.PATCH:
            result["x-holdfast-resets"] = list(declared.presentation.vault_resets)
        schema = schema_of(declared.fields, free_form=declared.free_form)
        if schema["properties"] or declared.free_form:
            result["requestBody"] = {
                "required": bool(schema.get("required")),
                "content": {"application/json": {"schema": schema}},
            }
        return result
    parameters = {parameter["name"]: parameter for parameter in (other or {}).get("parameters", ())}
    for name, field in declared.fields.items():
        parameters.setdefault(name, _query(name, field, required=other is None))
    if lists:
        parameters["list"] = {
            "name": "list",
            "in": "query",
            "required": other is None,
            "description": "Set to true to list keys.",
            "schema": {"type": "string", "enum": ["true"]},
        }
    if parameters:
        result["parameters"] = list(parameters.values())
    return result


def _is_partial_update(declared: OperationSpec) -> bool:
    """Return whether omitted parameters keep their stored values: none is required or gets a default.

    A client that edits an object with any other operation must also send the values that it did not change.
    """
    return not declared.free_form and all(
        not field.required and (field.default is None or (field.secret and not field.default))
        for field in declared.fields.values()
    )


def _is_list(operation: Mapping[str, Any] | None) -> bool:
    return any(parameter["name"] == "list" for parameter in (operation or {}).get("parameters", ()))


def _query(name: str, field: Field, *, required: bool) -> dict[str, Any]:
    return {
        "name": name,
        "in": "query",
        "required": field.required and required,
        "description": field.help,
        "deprecated": bool(field.deprecated),
        "schema": form_schema(name, field),
    }


def _id(mount: str, pattern: str, verb: str) -> str:
    words = re.findall(r"[A-Za-z0-9]+", f"{verb} {mount} {pattern}")
    # Two mounts may differ in their punctuation alone.
    checksum = format(sum(ord(c) * (i + 1) for i, c in enumerate(f"{mount} {pattern}")) % 0x10000, "04x")
    return "-".join([*words, checksum])


def _responses() -> dict[str, Any]:
    result: dict[str, Any] = {
        "200": {"description": "Success.", "content": {"application/json": {"schema": _ref("Answer")}}},
        "204": {"description": "Success, with no response body."},
    }
    for code, text in _ERRORS.items():
        result[code] = {"description": text, "content": {"application/json": {"schema": _ref("Errors")}}}
    return result


def _ref(name: str) -> dict[str, str]:
    return {"$ref": f"#/components/schemas/{name}"}


_RESPONSE_SCHEMA = {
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

_ERROR_SCHEMA = {"type": "object", "properties": {"errors": {"type": "array", "items": {"type": "string"}}}}
