"""Converts Vault's responses to documents, for objects that are written with the fields that a read returns."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from holdfast.client.migration.model import Document, Inventory, Listing
from holdfast.client.migration.vault_api import VaultApi

_SYSTEM_TTL_S = 768 * 3600

_DEPRECATED = frozenset({"policies", "ttl", "max_ttl", "period", "num_uses", "bound_cidrs", "explicit_max_ttl"})
"""Fields that Vault also returns with the prefix `token_`."""


def to_document(kind: str, path: str, response: Mapping[str, Any], ignored: Collection[str] = ()) -> Document:
    """Return a document with all fields of a response but the `ignored` ones.

    Empty fields are included, because the target's default can allow more, and so that a removed value is noticed.
    """
    data = {
        name: value
        for name, value in response.items()
        if value is not None and name not in ignored and not (name in _DEPRECATED and f"token_{name}" in response)
    }
    return Document(kind, path, path, data, tuple(data), verbatim=True)


def read_collection(
    api: VaultApi, kind: str, path: str, inventory: Inventory, ignored: Collection[str] = ()
) -> list[Document]:
    """Return a document for each object under a path, and add the collection to the inventory's listings."""
    found = dict(api.read_all(path))
    inventory.listings.append(Listing(kind, path, frozenset(found), f"{path}/"))
    return [to_document(kind, f"{path}/{name}", response, ignored) for name, response in found.items()]


def as_grants(documents: list[Document]) -> list[Document]:
    """Return the documents marked as giving access."""
    return [replace(document, grant=True) for document in documents]


def mount_flags(mount: Mapping[str, Any]) -> dict[str, bool]:
    """Return those flags of an entry in sys/mounts or sys/auth that are set, and that have no effect in Holdfast."""
    return {name: True for name in ("seal_wrap", "external_entropy_access") if mount.get(name)}


def tuning_parameters(response: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a tuning response to the parameters that every mount accepts. An empty response yields the defaults."""
    max_ttl = response.get("max_lease_ttl") or _SYSTEM_TTL_S
    return {
        "default_lease_ttl": min(response.get("default_lease_ttl") or _SYSTEM_TTL_S, max_ttl),
        "max_lease_ttl": max_ttl,
        "listing_visibility": response.get("listing_visibility") or "hidden",
        "audit_non_hmac_request_keys": response.get("audit_non_hmac_request_keys") or [],
        "audit_non_hmac_response_keys": response.get("audit_non_hmac_response_keys") or [],
    }
