"""Reads everything that determines access in Vault: auth methods, identities, policies, quotas and audit devices.

Each restriction names the grants that it guards, so that a restriction that cannot be copied never widens access.
"""

from collections.abc import Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from fnmatch import fnmatchcase
from functools import partial
from typing import Any

from holdfast.client.migration import rules, vault_mounts, vault_settings
from holdfast.client.migration.json_api import UnsupportedOperation
from holdfast.client.migration.model import Document, Inventory, Listing
from holdfast.client.migration.references import contains_id, find_ids, has_id_template
from holdfast.client.migration.vault_identity import IdentityReader
from holdfast.client.migration.vault_objects import read_collection, to_document
from holdfast.client.migration.verification.stores import VaultStore
from holdfast.common.default_policy import DEFAULT_TEXT
from holdfast.common.policy_outline import ALLOW_SLASHES
from holdfast.proto.errors import NotFound

_POLICY_FIELDS = ("policies", "token_policies", "allowed_policies", "allowed_policies_glob")


def read(api: VaultStore, namespaces: Sequence[str], inventory: Inventory) -> None:
    """Add the access rules of the namespaces to the inventory. Each is "" or ends with a slash, parents first."""
    mounts: dict[str, vault_mounts.AuthMount] = {}
    for namespace in namespaces:
        with inventory.record_denial(f"{namespace}sys/policies/password"):
            inventory.documents += read_collection(
                api, "password policy", f"{namespace}sys/policies/password", "sys/policies/password/*", inventory
            )
        mounts |= vault_mounts.read_auth_methods(api, namespace, inventory)
    identities = IdentityReader(api, mounts, inventory)
    identities.read(namespaces)
    inventory.documents[:] = [  # the roles of `pki` and `ssh` can have templates
        replace(document, references=find_ids(repr(document.data), identities.ids))
        if document.kind == "role"
        else document
        for document in inventory.documents
    ]
    for namespace in namespaces:
        with inventory.record_denial(f"{namespace}sys/policies/acl", guards=(namespace,)):
            # A rule that names a mount that is not copied would be accepted, but would no longer deny anything.
            _add_policies(api, namespace, identities.ids | mounts.keys(), inventory)
        for kind in ("egp", "rgp"):
            _add_sentinel_policies(api, namespace, f"{namespace}sys/policies/{kind}", inventory)
    with inventory.record_denial("sys/audit", guards=("",)):
        _add_audit_devices(api, inventory)
    with inventory.record_denial("sys/quotas", guards=("",)):
        _add_quotas(api, inventory)
    vault_settings.read(api, inventory)
    inventory.leave_out(
        "auth/token/", "tokens, leases, cubbyholes and wrapped responses cannot be read: clients must log in again"
    )


def _add_policies(api: VaultStore, namespace: str, ids: Container[str], inventory: Inventory) -> None:
    base = f"{namespace}sys/policies/acl"
    names = api.list_keys(base)
    holders = [document for document in inventory.documents if document.name.startswith(namespace)]
    holders = [document for document in holders if any(document.data.get(field) for field in _POLICY_FIELDS)]
    named_by_id = _find_named_by_id(namespace, inventory)
    for name in names:
        if name == "root":
            continue
        stored = api.require(f"{base}/{name}")
        text = stored.get("policy", "")
        data = {"policy": text} | ({ALLOW_SLASHES: True} if stored.get(ALLOW_SLASHES) else {})
        default = name == "default"
        # The secrets keep their old paths, so a rule that denies or limits access to them would no longer match.
        unsupported = (
            f"its paths are built from identity IDs, which change, and {named_by_id} is stored under an old ID:"
            " move such secrets to the new IDs, then write the policy in the target"
        )
        inventory.documents.append(
            Document(
                "policy",
                f"{namespace}{name}",
                f"{base}/{name}",
                data,
                tuple(data),
                initial={"policy": DEFAULT_TEXT} if default else None,
                references=find_ids(text, ids),
                guards=(namespace,) if default else _guarded_by(name, namespace, holders),
                unsupported=unsupported if named_by_id and has_id_template(text) else "",
            )
        )
        if has_id_template(text):
            inventory.leave_out(
                f"{namespace}{name}",
                "the policy's paths contain identity IDs, which change: move the secrets to the new IDs",
            )
    guards = partial(_guarded_by, namespace=namespace, holders=holders)
    inventory.listings.append(Listing("policy", base, frozenset({*names, "root", "default"}), namespace, guards=guards))


def _find_named_by_id(namespace: str, inventory: Inventory) -> str:
    """Return a secret, key or role of a namespace whose name contains an ID that the target replaces, or ""."""
    ids = {document.source_id for document in inventory.documents}
    names = [item.source for item in inventory.items]
    names += [document.name for document in inventory.documents if document.kind in ("key", "role")]
    return next((name for name in names if name.startswith(namespace) and contains_id(name, ids)), "")


def _guarded_by(policy: str, namespace: str, holders: Sequence[Document]) -> list[str]:
    """Return the grants through which a token can get a policy. Any policy can restrict what another one allows."""
    guards: list[str] = []
    for holder in holders:
        patterns = [pattern for field in _POLICY_FIELDS for pattern in holder.data.get(field) or ()]
        if any(pattern.lower() == policy or fnmatchcase(policy, pattern) for pattern in patterns):
            if holder.kind == "LDAP group":  # its members can also get policies from other groups
                guards.append(namespace)
            guards += [holder.name] if holder.grant else holder.guards
    return guards


def _add_sentinel_policies(api: VaultStore, namespace: str, base: str, inventory: Inventory) -> None:
    """Add Vault Enterprise's Sentinel policies as restrictions that cannot be copied."""
    reason = "Holdfast has no Sentinel policies: replace it with ACL rules, then skip it with -exclude"
    with inventory.record_denial(base, guards=(namespace,)), suppress(UnsupportedOperation):
        inventory.documents += [
            Document("Sentinel policy", path, path, {}, guards=(namespace,), unsupported=reason)
            for path in (f"{base}/{name}" for name in api.list_keys(base))
        ]


def _add_audit_devices(api: VaultStore, inventory: Inventory) -> None:
    try:
        devices = api.require("sys/audit")
    except NotFound, UnsupportedOperation:
        inventory.leave_out(
            "sys/audit", "the source is a namespace: the audit devices, quotas and MFA of its parents are not copied"
        )
        return
    for key, device in devices.items():
        name = f"sys/audit/{key.rstrip('/')}"
        new_key, data = rules.audit_device(name, {**device, "path": key}, inventory.report)
        if not data:
            continue
        path = f"sys/audit/{new_key}"

        def select(table: Mapping[str, Any], _wanted: Mapping[str, Any], key: str = new_key) -> Any:
            return table.get(f"{key}/")

        inventory.documents.append(  # the options are not compared: the operator may have chosen another file
            Document("audit device", name, "sys/audit", data, ("type",), written_to=path, select=select, guards=("",))
        )


def _add_quotas(api: VaultStore, inventory: Inventory) -> None:
    for kind in ("rate-limit", "lease-count"):
        for name, quota in api.read_all(f"sys/quotas/{kind}"):
            document = to_document("quota", f"sys/quotas/{kind}/{name}", f"sys/quotas/{kind}/*", quota)
            scope = str(quota.get("path") or "")
            guarded = scope if scope.endswith("/") and "auth/" in scope else ""
            inventory.documents.append(replace(document, guards=(guarded,)))
