"""Turns responses into properties that are equal if they mean the same."""

import hashlib
import ipaddress
from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any

from holdfast.common import json_codec
from holdfast.common.descriptions import DESCRIPTION_BYTES_MAX, DISPLAY_NAME_BYTES_MAX

Data = Mapping[str, Any]

COSMETIC = {"description": DESCRIPTION_BYTES_MAX, "display_name": DISPLAY_NAME_BYTES_MAX}
"""The fields that the import shortens, each with its limit in bytes."""

_TIME_TOLERANCE = timedelta(seconds=1)
"""Holdfast stores TTLs in whole seconds."""

_ORDERED = ("_statements", "_chain", "sts_fallback_endpoints", "sts_fallback_regions")
"""How the names of the lists end whose order matters."""


def digest(value: object) -> bytes:
    """Return the SHA-256 of a JSON value, regardless of the order of its keys."""
    return hashlib.sha256(json_codec.canonical(value).encode(errors="surrogatepass")).digest()


def normalize(name: str, value: Any) -> Any:
    """Return a field in a comparable form: lists are sets, times are parsed, and empty is None."""
    if not value:
        return None
    if isinstance(value, list | tuple):
        items = (item.strip() if isinstance(item, str) else digest(item) for item in value)
        if "cidr" in name:
            return frozenset(_normalize_network(str(item)) for item in value)
        return tuple(items) if name.endswith(_ORDERED) else frozenset(items)
    if isinstance(value, str) and name.endswith(("_time", "_rotation")):
        with suppress(ValueError):
            return None if value.startswith("0001-") else datetime.fromisoformat(value)
    if isinstance(value, str) and name in COSMETIC:
        return value.encode(errors="replace")[: COSMETIC[name]].decode(errors="ignore")
    return value


def _normalize_network(text: str) -> str:
    """Vault omits the length of a single address, and may keep the host bits of a network."""
    with suppress(ValueError):
        text = str(ipaddress.ip_network(text, strict=False))
    return text.removesuffix("/128" if ":" in text else "/32")


def select(data: Data | None, *names: str) -> dict[str, Any] | None:
    """Return some fields of a response, normalized."""
    return None if data is None else {name: normalize(name, data.get(name)) for name in names}


def select_all(data: Data | None, *, ignored: Container[str], optional: Iterable[str] = ()) -> dict[str, Any] | None:
    """Return all fields of a response but the ignored ones. optional: those that a response may omit if empty."""
    return select(data, *(name for name in (*optional, *(data or ())) if name not in ignored))


def find_changed(source: Data | None, target: Data | None) -> list[str]:
    """Return the names of the source's properties that have another value in the target."""
    if source is None or target is None:
        return []
    return [name for name, value in source.items() if not _is_equal(value, target.get(name))]


def _is_equal(source: Any, target: Any) -> bool:
    if isinstance(source, datetime) and isinstance(target, datetime):
        return abs(source - target) <= _TIME_TOLERANCE
    if isinstance(source, frozenset) and isinstance(target, str):
        return _is_equal(target, source)
    if isinstance(source, str) and isinstance(target, frozenset):  # a list as one string
        return {item.strip() for item in source.split(",")} == target
    return bool(source == target)
