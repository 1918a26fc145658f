"""The digests by which a rollback recognizes a value that an import read from Vault."""

import hashlib
import json
from collections.abc import Mapping
from typing import Any

from holdfast.common import json_codec


def content_digest(value: Any) -> str:
    """Return the SHA-256 of JSON data, regardless of the order of keys. Numbers are doubles, as Vault returns them."""
    rounded = json.loads(json_codec.dumps(value), parse_int=float)
    return hashlib.sha256(json.dumps(rounded, sort_keys=True).encode()).hexdigest()


def field_digests(data: Mapping[str, Any]) -> str:
    """Return a JSON object with a short digest of each field that is not empty."""
    digests = {name: digest for name, value in data.items() if (digest := _field_digest(value))}
    return json.dumps(digests, separators=(",", ":")) if digests else "{}"


def changed_fields(digests: str, data: Mapping[str, Any]) -> list[str]:
    """Return the fields of `data` that had another value when `field_digests` was called."""
    before = json.loads(digests)
    return sorted(name for name, value in data.items() if _field_digest(value) != before.get(name))


def normalize_credentials(data: Mapping[str, Any]) -> dict[str, Any]:
    """Return parameters with a Google key file, which each side spells differently, reduced to its account and key."""
    if not (key_file := data.get("credentials")):
        return dict(data)
    try:
        fields = json.loads(key_file) if isinstance(key_file, str) else key_file
        return {**data, "credentials": f"{fields['client_email']} {fields['private_key']}"}
    except ValueError, KeyError, TypeError:  # a plugin's parameter of the same name
        return dict(data)


def _field_digest(value: Any) -> str | None:
    normalized = canonical(value) if value else None
    return None if normalized is None else content_digest(normalized)[:12]


def is_same(one: Any, other: Any) -> bool:
    """Compare JSON data, regardless of the order of lists and of how an empty value is spelled."""
    return bool(canonical(one) == canonical(other))


def canonical(value: Any) -> Any:
    """Return JSON data with sorted lists, stripped strings, and None for each empty value."""
    if isinstance(value, Mapping):
        return {name: canonical(item) for name, item in value.items()} or None
    if isinstance(value, list | tuple):
        return sorted({json.dumps(canonical(item), sort_keys=True) for item in value}) or None
    return (value.strip() if isinstance(value, str) else value) or None
