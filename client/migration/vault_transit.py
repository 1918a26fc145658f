"""Reads Vault's transit keys as plaintext backups, which each key's configuration must allow."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from holdfast.client.migration.model import Document, Inventory, LeftOut

if TYPE_CHECKING:
    from holdfast.client.migration.vault_api import VaultApi

_NOT_EXPORTABLE = (
    "this key cannot leave Vault: to copy it, irreversibly allow export with `vault write {}/config"
    " exportable=true allow_plaintext_backup=true`"
)


def read(api: VaultApi, namespace: str, path: str, description: str, inventory: Inventory) -> None:
    """Add a transit mount and its exportable keys to the inventory."""
    mount = f"{namespace}{path}"
    mount_data = {"type": "transit", "description": description}
    inventory.documents.append(
        Document("mount", mount, f"{namespace}sys/mounts/{path.rstrip('/')}", mount_data, ("type",))
    )
    with inventory.record_refusal(mount):
        for name in api.names(f"{mount}keys"):
            key = f"{mount}keys/{name}"
            facts = api.read(key)
            if facts.get("exportable") and facts.get("allow_plaintext_backup"):
                inventory.documents.append(_key(api, mount, name, facts))
            else:
                inventory.left_out.append(LeftOut(key, _NOT_EXPORTABLE.format(key)))


def _key(api: VaultApi, mount: str, name: str, facts: Mapping[str, Any]) -> Document:
    path = f"{mount}keys/{name}"
    compared = {member: facts.get(member) for member in ("type", "latest_version", "derived")}
    return Document(
        "key",
        path,
        path,
        compared,
        tuple(compared),
        written_to=f"{mount}restore/{name}",
        load=partial(_backup, api, f"{mount}backup/{name}"),
    )


def _backup(api: VaultApi, path: str) -> dict[str, Any]:
    return {"backup": api.read(path)["backup"], "force": True}
