"""The table of declared parameters that the snapshot import uses, because the client cannot import the plug-ins."""

import json
import re

from support.checkout import ROOT

from reference.http_paths import Json, is_duration, openapi_paths

FILE = ROOT / "common/migration/declared.py"

_HEADER = '''\
"""The parameters of each stored object, by mount type and path. `make reference` generates this from the declarations.

A parameter's kind is "duration", "flag", "nonzero" if it rejects Go's zero value, or "value".
"""

# ruff: noqa: E501
# fmt: off
PARAMETERS: dict[str, dict[str, str]] = {
'''

_DEFAULTS = """}

# The defaults that are not empty.
DEFAULTS: dict[str, dict[str, object]] = {
"""

_SYSTEM = ("sys/config/cors", "sys/quotas/")
_NOT_TRANSLATED_BY_FIELD = ("sys/", "secret/", "kv/", "generic/", "openldap/", "cubbyhole/", "pki/managed/")


def source() -> str:
    """Return what FILE should contain."""
    lines, default_lines = [], []
    for template, item in sorted(openapi_paths().items()):
        path = re.sub(r"\{[^}]*\}", "*", template.lstrip("/"))
        is_object = "get" in item and "*" not in path[:-1]
        is_translated = path.startswith(_SYSTEM) or not path.startswith(_NOT_TRANSLATED_BY_FIELD)
        if is_object and is_translated and (body := item.get("post", {}).get("requestBody")):
            schema = body["content"]["application/json"]["schema"]
            kinds = {
                name: _kind(own, required=name in schema.get("required", ()))
                for name, own in sorted(schema.get("properties", {}).items())
                if not own.get("deprecated")
            }
            assert len({name.replace("_", "").lower() for name in kinds}) == len(kinds), f"{path} has ambiguous names"
            lines.append(f'    "{path}": {json.dumps(kinds)},\n')
            if defaults := {name: value for name in kinds if (value := _default(schema["properties"][name]))}:
                default_lines.append(f'    "{path}": {_literal(defaults)},\n')
    return f"{_HEADER}{''.join(lines)}{_DEFAULTS}{''.join(default_lines)}}}\n"


def _default(schema: Json) -> object:
    return schema.get("default") or schema.get("x-holdfast-initial")


def _literal(values: Json) -> str:
    items = (f'"{name}": {True if value is True else json.dumps(value)}' for name, value in values.items())
    return f"{{{', '.join(items)}}}"


def _kind(schema: Json, *, required: bool) -> str:
    if is_duration(schema):
        return "duration"
    if schema.get("type") == "boolean":
        return "flag"
    return "nonzero" if required or "enum" in schema or schema.get("minimum", 0) > 0 else "value"
