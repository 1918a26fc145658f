"""Converts Vault's responses to documents, for objects that are written with the fields that a read returns."""

from collections.abc import Mapping
from typing import Any

from holdfast.client.migration import rules
from holdfast.client.migration.model import Document, Inventory, Listing
from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.verification.stores import VaultStore

_DEPRECATED = ("policies", "ttl", "max_ttl", "period", "num_uses", "bound_cidrs", "explicit_max_ttl")
"""The older names of the token parameters. Vault returns both names if the older one was written."""


def to_document(kind: str, path: str, route: str, response: Mapping[str, Any]) -> Document:
    """Return the document for a response. route: the object's key in `declared.py`.

    Empty fields are included, because the target's default can allow more, and so that a removed value is noticed.
    """
    fields = rules.object_fields(route, response, is_stored=False).ignore("name", "type")
    fields.copy(*(name for name in _DEPRECATED if route.startswith("auth/") and response.get(name)))
    try:
        data = fields.finish()
    except Unsupported as error:
        return Document(kind, path, path, {}, verbatim=True, unsupported=str(error))
    compared = [name for name in data if name not in _DEPRECATED or f"token_{name}" not in data]
    return Document(kind, path, path, data, compared, verbatim=True)


def read_collection(api: VaultStore, kind: str, path: str, route: str, inventory: Inventory) -> list[Document]:
    """Return a document for each object under a path, and add the collection to the inventory's listings."""
    found = dict(api.read_all(path))
    inventory.listings.append(Listing(kind, path, frozenset(found), f"{path}/"))
    return [to_document(kind, f"{path}/{name}", route, response) for name, response in found.items()]
