"""Reads Vault's cluster-wide settings: copies CORS and the audited headers, and names the rest."""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from holdfast.client.migration.json_api import UnsupportedOperation
from holdfast.client.migration.model import Document, Inventory
from holdfast.client.migration.verification.stores import VaultStore
from holdfast.proto.errors import NotFound

_NOT_COPIED = "this setting is not copied: compare it with the target's"
_DEFAULT_HEADERS = ("correlation-id", "user-agent", "x-correlation-id")
"""The headers that Vault audits, without hashing them, although nobody configured that."""


def read(api: VaultStore, inventory: Inventory) -> None:
    """Add `sys/config` and the plug-in catalog to the inventory. A source that is a namespace has neither."""
    for path, add in (
        ("sys/config/cors", _add_cors),
        ("sys/config/auditing/request-headers", _add_audited_headers),
        ("sys/config/ui/headers", _name_collection),
        ("sys/config/ui/custom-messages", _name_collection),
        ("sys/config/control-group", _name_setting),
        ("sys/config/group-policy-application", _name_setting),
        ("sys/plugins/catalog", _name_plugins),
    ):
        with inventory.record_denial(path), suppress(NotFound, UnsupportedOperation):
            add(api, path, inventory)
    inventory.leave_out("sys/quotas/config", f"{_NOT_COPIED}, and likewise autopilot, key rotation and client counting")


def _add_cors(api: VaultStore, path: str, inventory: Inventory) -> None:
    def select(stored: Mapping[str, Any], wanted: Mapping[str, Any]) -> dict[str, Any] | None:
        # The target adds standard headers that an older Vault lacks.
        headers = [name for name in wanted["allowed_headers"] if name in stored.get("allowed_headers", ())]
        return {**stored, "allowed_headers": headers} if stored["enabled"] else None

    if (cors := api.require(path)).get("enabled"):
        data = {name: list(dict.fromkeys(cors.get(name) or ())) for name in ("allowed_origins", "allowed_headers")}
        inventory.documents.append(Document("settings", path, path, data, tuple(data), select=select))


def _add_audited_headers(api: VaultStore, base: str, inventory: Inventory) -> None:
    def select(name: str, stored: Mapping[str, Any], _wanted: Mapping[str, Any]) -> Any:
        return stored["headers"].get(name.lower())

    for name, header in (api.require(base).get("headers") or {}).items():
        path, data = f"{base}/{name}", {"hmac": bool(header.get("hmac"))}
        if name in _DEFAULT_HEADERS and not data["hmac"]:
            inventory.leave_out(path, "Vault audits this header by default: write this path to audit it in the target")
            continue
        compared = ("hmac",) if data["hmac"] else ()  # the target always hashes a header that carries credentials
        inventory.documents.append(
            Document("audited header", path, base, data, compared, written_to=path, select=partial(select, name))
        )


def _name_collection(api: VaultStore, path: str, inventory: Inventory) -> None:
    for name in api.list_keys(path):
        inventory.leave_out(f"{path}/{name}", _NOT_COPIED)


def _name_setting(api: VaultStore, path: str, inventory: Inventory) -> None:
    if any(api.require(path).values()):
        inventory.leave_out(path, _NOT_COPIED)


def _name_plugins(api: VaultStore, path: str, inventory: Inventory) -> None:
    plugins = api.require(path).get("detailed") or ()
    for name in sorted({f"{plugin['type']}/{plugin['name']}" for plugin in plugins if not plugin.get("builtin")}):
        inventory.leave_out(f"{path}/{name}", "plug-ins are not copied: register and mount it in the target")
