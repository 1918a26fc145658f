"""Formats the two values of a differing property, unless they could be secret."""

import json
import re
from datetime import datetime

HIDDEN = "(not shown)"

_CHARS_MAX = 120
_SECRET_KINDS = ("secret", "plug-in record")
_SECRET_NAME = re.compile(
    r"(secret|pass|password|hash|key|keytab|token|jwt|credentials|role_id|config|details|nonce|code|state|bundle"
    r"|statements|ldif|url|uri|backup|authorization)$|^id$"
)
"""How the names of credentials end, and those of texts that can contain one."""


def format_values(kind: str, name: str, source: object, target: object) -> str:
    """Return a line with a property's value in Vault and in the cluster."""
    if kind in _SECRET_KINDS:
        return f"{name}: {HIDDEN}"
    return f"{name}: {_format(name, source)} in Vault, {_format(name, target)} in Holdfast"


def _format(name: str, value: object) -> str:
    """Format a flag, a number, a time, a text or a list of texts. Any other value has unknown contents."""
    if value is None:
        return "empty or false"
    if isinstance(value, bool | int | float):
        return json.dumps(value)
    if isinstance(value, datetime):
        return value.isoformat()
    is_list = isinstance(value, frozenset | tuple) and all(isinstance(item, str) for item in value)
    if _SECRET_NAME.search(name) or not (is_list or isinstance(value, str)):
        return HIDDEN
    text = json.dumps(sorted(value) if isinstance(value, frozenset) else value)
    if "://" in text and ("@" in text or "?" in text):
        return HIDDEN
    return text if len(text) <= _CHARS_MAX else f"{text[:_CHARS_MAX]}..."
