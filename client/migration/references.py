"""Finds and replaces the mount accessors and identity IDs in documents, because the target assigns its own."""

from __future__ import annotations

import re
from collections.abc import Container, Mapping
from typing import Any

_ID = re.compile(r"auth_[\w-]+_[0-9a-f]{8}\b|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")

_CONTEXT = re.compile(r'\{\{.*?\}\}|"(?:[^"\s{]*/)?identity/[^"]*"')
"""Where an ID in a policy refers to an object: in a template or an identity path. Elsewhere, it is part of a name."""


def find_ids(text: str, known: Container[str]) -> list[str]:
    """Return the known IDs that a policy or a claim template refers to."""
    return sorted({id_ for context in _CONTEXT.findall(text) for id_ in _ID.findall(context) if id_ in known})


def replace_ids(data: Mapping[str, Any], ids: Mapping[str, str]) -> dict[str, Any]:
    """Return a document's data with the IDs replaced in its ID fields, policy and claim template."""

    def replace_in_context(context: re.Match[str]) -> str:
        return _ID.sub(lambda match: ids.get(match[0], match[0]), context[0])

    result = dict(data)
    for name, value in data.items():
        if name in ("policy", "template"):
            result[name] = _CONTEXT.sub(replace_in_context, value)
        elif name.endswith(("_ids", "_accessors")):
            result[name] = [ids.get(id_, id_) for id_ in value]
        elif name in ("canonical_id", "mount_accessor"):
            result[name] = ids.get(value, value)
    return result
