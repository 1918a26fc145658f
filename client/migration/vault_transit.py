"""Reads Vault's transit keys as plaintext backups, which each key's configuration must allow."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from holdfast.client.migration.model import Document, Inventory, Listing
from holdfast.client.migration.verification.stores import VaultStore

_NOT_EXPORTABLE = (
    "this key cannot leave Vault: to copy it, irreversibly allow export with `vault write {}/config"
    " exportable=true allow_plaintext_backup=true`"
)


def read(api: VaultStore, mount: str, inventory: Inventory) -> None:
    """Add a transit mount's exportable keys to the inventory.

    If a key stays behind, upsert is disabled. Otherwise an encrypt request would create a different key of the same
    name, and the ciphertexts of the two keys could not be told apart.
    """
    keys: list[Document] = []
    disable_upsert = True
    with inventory.record_denial(mount):
        found = dict(api.read_all(f"{mount}keys"))
        copied = set()
        for name, facts in found.items():
            key = f"{mount}keys/{name}"
            if not (facts.get("exportable") and facts.get("allow_plaintext_backup")):
                inventory.leave_out(key, _NOT_EXPORTABLE.format(key))
            elif not inventory.excludes(key):
                keys.append(_key(api, mount, name, facts))
                copied.add(name)
        inventory.listings.append(Listing("key", f"{mount}keys", frozenset(copied), f"{mount}keys/", removable=False))
        disable_upsert = copied != set(found) or bool((api.read(f"{mount}config/keys") or {}).get("disable_upsert"))
    if disable_upsert:
        path, setting = f"{mount}config/keys", "disable_upsert"
        inventory.documents.append(
            Document("settings", path, path, {setting: True}, (setting,), initial={setting: False})
        )
    inventory.documents += keys


def _key(api: VaultStore, mount: str, name: str, facts: Mapping[str, Any]) -> Document:
    path = f"{mount}keys/{name}"
    compared = {member: facts.get(member) for member in ("type", "latest_version", "min_decryption_version", "derived")}
    return Document(
        "key",
        path,
        path,
        compared,
        tuple(compared),
        written_to=f"{mount}restore/{name}",
        load=partial(_backup, api, f"{mount}backup/{name}"),
    )


def _backup(api: VaultStore, path: str) -> dict[str, Any]:
    return {"backup": api.require(path)["backup"], "force": True}
