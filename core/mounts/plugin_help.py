"""Help and OpenAPI for a binary plugin, from the description that it gave when it last started.

The description is stored with the mount, because the plugin runs only on the leader.
"""

import re
from typing import Any

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.proto.errors import NotFound

DESCRIPTION_NAME = "description"
"""The name of the description's record below the mount."""

_METHODS = ("get", "post", "patch", "delete")


class _Components(msgspec.Struct, frozen=True):
    schemas: dict[str, dict[str, Any]] = {}


class _Document(msgspec.Struct, frozen=True):
    paths: dict[str, dict[str, Any]] = {}
    components: _Components = _Components()


class Description(msgspec.Struct, frozen=True):
    """A plugin's response to a request for help on its mount."""

    help: str = ""
    openapi: _Document = _Document()


def decode(record: bytes | None) -> Description:
    """Decode a description. It is empty if the plugin has not started, or gave none that is valid."""
    try:
        return msgspec.json.decode(record or b"{}", type=Description)
    except msgspec.DecodeError:
        return Description()


async def load(tree: StorageView, prefix: str) -> Description:
    """Return the description of the mount with a storage prefix."""
    return decode(await tree.get(f"{prefix}/{DESCRIPTION_NAME}"))


def help_text(description: Description, path: str) -> str:
    """Return the help for a path of the mount, or for the mount itself. Raises NotFound."""
    if not path:
        return description.help or "The plugin has not described this mount."
    for template, item in sorted(description.openapi.paths.items(), key=lambda entry: entry[0].count("{")):
        pattern = ".+".join(map(re.escape, re.split(r"\{[^}]*\}", template.strip("/"))))
        if re.fullmatch(pattern, path):
            lines = [f"Request:  {path}", f"Matches:  {template[1:]}", "", str(item.get("description", ""))]
            if parameters := _parameters(description, item):
                lines += ["", "## PARAMETERS"]
            for name, schema in sorted(parameters.items()):
                lines += ["", f"    {name} ({schema.get('type', 'any')})", f"        {schema.get('description', '')}"]
            return "\n".join(lines)
    raise NotFound("the mount has no such path: request help for the mount to list its paths")


def add_paths(document: dict[str, Any], mount_path: str, description: Description) -> None:
    """Add a mount's paths and schemas to an OpenAPI document."""
    for template, item in description.openapi.paths.items():
        for method in _METHODS:
            if isinstance(item.get(method), dict):
                item[method].pop("operationId", None)  # it would be the same for all mounts of the plugin
        document["paths"][f"/{mount_path}{template[1:]}"] = item
    schemas = document.setdefault("components", {}).setdefault("schemas", {})
    document["components"]["schemas"] = description.openapi.components.schemas | schemas


def _parameters(description: Description, item: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the schemas of a path's captures and parameters, as far as the plugin's document is well formed."""
    found: dict[str, dict[str, Any]] = {}
    try:
        for operation in (item, *(item[method] for method in _METHODS if method in item)):
            for parameter in operation.get("parameters", ()):
                found[str(parameter["name"])] = {**parameter["schema"], **parameter}
            if body := operation.get("requestBody"):
                name = body["content"]["application/json"]["schema"]["$ref"].rpartition("/")[2]
                properties = description.openapi.components.schemas[name].get("properties", {})
                found |= {name: dict(schema) for name, schema in properties.items()}
    except AttributeError, KeyError, TypeError, ValueError:
        pass
    return found
