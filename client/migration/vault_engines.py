"""Reads Vault's secrets engines other than KV: their mounts, and the keys and roles that the API returns."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from holdfast.client.migration import vault_transit
from holdfast.client.migration.model import Document, Inventory
from holdfast.client.migration.vault_api import VaultApi
from holdfast.client.migration.vault_objects import as_grants, mount_flags, read_collection, tuning_parameters

_WITH_ROLES = {
    "pki": "CA keys cannot be read: import or generate an issuer. Certificates, revocations and the URL, CRL and ACME"
    " settings are not copied",
    "ssh": "the CA key cannot be read: import or generate one with `holdfast write {}config/ca`",
    "database": "connection passwords cannot be read: configure each connection again. Static roles are not copied,"
    " because creating one rotates a password that Vault still serves",
}
"""The engines whose roles are copied, and what remains to be done for each."""


def mount_config(mount: Mapping[str, Any]) -> dict[str, Any]:
    """Return the tuning settings of an entry in sys/mounts that differ from the defaults."""
    config = mount.get("config") or {}
    names = ("default_lease_ttl", "max_lease_ttl", "audit_non_hmac_request_keys", "audit_non_hmac_response_keys")
    return {name: config[name] for name in names if config.get(name)}


def read(api: VaultApi, namespace: str, path: str, mount: Mapping[str, Any], inventory: Inventory) -> None:
    """Add an engine's mount and contents to the inventory, and name what cannot be copied."""
    place, type_ = f"{namespace}{path}", str(mount.get("type"))
    if type_ != "transit" and type_ not in _WITH_ROLES:
        inventory.leave_out(place, f"the engine {type_} is not copied: configure it again in the target")
        return
    data = {"type": type_, "description": mount.get("description") or "", "local": bool(mount.get("local"))}
    data |= mount_flags(mount)
    mount_path = f"{namespace}sys/mounts/{path.rstrip('/')}"
    inventory.documents.append(Document("mount", place, mount_path, data, ("type", "local"), guards=(place,)))
    with inventory.record_denial(f"{mount_path}/tune", guards=(place,)):
        inventory.documents.append(_tuning(api, place, f"{mount_path}/tune"))
    if type_ == "transit":
        vault_transit.read(api, place, inventory)
        return
    with inventory.record_denial(place):
        inventory.documents += as_grants(read_collection(api, "role", f"{place}roles", inventory))
    inventory.leave_out(place, _WITH_ROLES[type_].format(place))


def _tuning(api: VaultApi, mount: str, path: str) -> Document:
    """Return an engine's effective tuning, which includes the TTL limits in the Vault server's configuration."""
    data = tuning_parameters(api.read(path))
    return Document(
        "mount tuning",
        f"{mount}tune",
        path,
        data,
        tuple(data),
        select=lambda response, _wanted: tuning_parameters(response),
        initial=tuning_parameters({}),
        guards=(mount,),
    )
