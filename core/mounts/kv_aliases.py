"""Vault's names for the KV engine in a request that enables a mount."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

_VERSIONS = {"kv": "1", "kv-v1": "1", "kv-v2": "2", "generic": "1"}


def translate_kv_alias(mount: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parameters with the type `kv` and an explicit version. As in Vault, `kv` defaults to version 1."""
    version = _VERSIONS.get(mount["type"]) if isinstance(mount.get("type"), str) else None
    options = mount.get("options") or {}
    if version is None or not isinstance(options, dict) or "version" in options:
        return dict(mount)
    return {**mount, "type": "kv", "options": {**options, "version": version}}
