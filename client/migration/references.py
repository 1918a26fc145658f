"""Finds and replaces the mount accessors and identity IDs in documents, because the target assigns its own."""

import re
from collections.abc import Container, Mapping
from typing import Any

_ID = re.compile(r"auth_[\w-]+_[0-9a-f]{8}\b|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")

_IDENTITY_PATH = re.compile(r'"(?:[^"\s{]*/)?identity/(?:(?:entity|group)(?:-alias)?/id|mfa)/[^"]*"')

_CONTEXT = re.compile(rf'\{{\{{.*?\}}\}}|{_IDENTITY_PATH.pattern}|"(?:{_ID.pattern})"')
"""Where an ID in a policy refers to an object: in a template, in an identity path, or as the value of a parameter.

Elsewhere, it is part of a name.
"""

_ID_TEMPLATE = re.compile(r"\{\{\s*identity\.[^}]*\.id\s*\}\}")


def find_ids(text: str, known: Container[str]) -> list[str]:
    """Return the known IDs that a policy or a template refers to."""
    return sorted({id_ for context in _CONTEXT.findall(text) for id_ in _ID.findall(context) if id_ in known})


def contains_id(name: str, known: Container[str]) -> bool:
    """Return whether a known ID is part of a name."""
    return any(id_ in known for id_ in _ID.findall(name))


def has_id_template(policy: str) -> bool:
    """Return whether a policy builds a path outside the identity store from the ID of an entity, alias or group."""
    return _ID_TEMPLATE.search(_IDENTITY_PATH.sub("", policy)) is not None


def replace_ids(data: Mapping[str, Any], ids: Mapping[str, str]) -> dict[str, Any]:
    """Return a document's data with the IDs replaced in its ID fields, policy and templates."""

    def replace_in_context(context: re.Match[str]) -> str:
        return _ID.sub(lambda match: ids.get(match[0], match[0]), context[0])

    def replace_in_texts(value: Any) -> Any:
        if isinstance(value, dict):
            return {name: replace_in_texts(item) for name, item in value.items()}
        if isinstance(value, list):
            return list(map(replace_in_texts, value))
        return _CONTEXT.sub(replace_in_context, value) if isinstance(value, str) else value

    result: dict[str, Any] = replace_in_texts(dict(data))
    for name, value in data.items():
        if name.endswith(("_ids", "_accessors")) and isinstance(value, list):
            result[name] = [ids.get(id_, id_) for id_ in value]
        elif name in ("canonical_id", "mount_accessor"):
            result[name] = ids.get(value, value)
    return result
