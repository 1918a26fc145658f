"""Reads Vault's identity store: entities, groups, their aliases, login MFA and the roles for identity tokens.

The target assigns new IDs, so entities and groups are matched by name, and aliases by mount and name.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from graphlib import TopologicalSorter
from typing import Any

from holdfast.client.migration import rules
from holdfast.client.migration.model import Document, Inventory, Listing
from holdfast.client.migration.references import find_ids
from holdfast.client.migration.snapshot.report import Severity
from holdfast.client.migration.vault_mounts import AuthMount
from holdfast.client.migration.vault_objects import read_collection, to_document
from holdfast.client.migration.verification.stores import VaultStore

_ENFORCED_FOR = ("auth_method_accessors", "identity_group_ids", "identity_entity_ids")


class IdentityReader:
    """Adds the identity objects of all namespaces to an inventory. `mounts` has the auth methods by accessor."""

    def __init__(self, api: VaultStore, mounts: Mapping[str, AuthMount], inventory: Inventory) -> None:
        self._api = api
        self._mounts = mounts
        self._inventory = inventory
        self.ids = {accessor for accessor, mount in mounts.items() if mount.copied}
        """The source IDs and accessors of the objects that are copied."""
        self._logins: dict[str, list[str]] = {}
        """For each entity ID, the auth mounts at which the entity has an alias."""
        self._names = defaultdict[str, set[str]](set)
        """The names so far in each collection of entities or groups, in lower case."""
        self._case_sensitive: set[str] = set()
        """The auth mounts with an alias that a login in another letter case may not match in the target."""

    def read(self, namespaces: Sequence[str]) -> None:
        """Read each kind of object in all namespaces before the next kind, because references can cross namespaces."""
        for read_kind in (self._entities, self._groups, self._mfa):
            for namespace in namespaces:
                with self._inventory.record_denial(f"{namespace}identity", guards=(namespace,)):
                    read_kind(namespace)
        for mount in sorted(self._case_sensitive):
            self._inventory.leave_out(
                f"{mount}aliases",
                "Vault ignores letter case in aliases, but the target compares group names and claims such as sub"
                " exactly: check their spelling, or a login misses the restrictions of its entity or group",
            )
        for namespace in namespaces:
            with self._inventory.record_denial(f"{namespace}identity/oidc"):
                self._oidc(namespace)

    def _read_named(self, namespace: str, kind: str) -> dict[str, Mapping[str, Any]]:
        """Return the selected entities or groups by ID, and add the listings for them and their aliases."""
        base = f"{namespace}identity/{kind}"
        found = dict(self._api.read_all(f"{base}/id"))
        selected = {id_: it for id_, it in found.items() if not self._inventory.excludes(f"{base}/name/{it['name']}")}
        self.ids |= selected.keys()
        names = frozenset(item["name"] for item in found.values())
        self._inventory.listings.append(Listing(kind, f"{base}/name", names, f"{base}/name/"))
        aliases = [alias for item in found.values() for alias in _aliases_of(item)]
        # The target lists aliases by ID, so those of a skipped entity or mount would be mistaken for deleted ones.
        skipped = [a for a in aliases if a["mount_accessor"] in self._mounts and a["mount_accessor"] not in self.ids]
        if len(selected) == len(found) and not skipped and not self._inventory.excludes(base):
            path = f"{base}-alias/id"
            self._inventory.listings.append(Listing("alias", path, frozenset(a["id"] for a in aliases), f"{path}/"))
        return selected

    def _entities(self, namespace: str) -> None:
        for id_, entity in self._read_named(namespace, "entity").items():
            mounts = [self._mounts.get(alias["mount_accessor"]) for alias in _aliases_of(entity)]
            self._logins[id_] = [mount.path for mount in mounts if mount]
            data = {"disabled": bool(entity.get("disabled"))}
            self._add(namespace, "entity", entity, data, guards=self._logins[id_])

    def _groups(self, namespace: str) -> None:
        groups = self._read_named(namespace, "group")
        members = {id_: group.get("member_group_ids") or () for id_, group in groups.items()}
        for id_ in TopologicalSorter(members).static_order():
            if (group := groups.get(id_)) is None:
                continue
            data: dict[str, Any] = {"type": group.get("type") or "internal"}
            references = []
            if data["type"] == "internal":  # logins determine the members of an external group
                for field in ("member_entity_ids", "member_group_ids"):
                    data[field] = self._copied(group.get(field))
                    references += data[field]
            self._add(namespace, "group", group, data, references=references, guards=(namespace,))

    def _add(self, namespace: str, kind: str, source: Mapping[str, Any], data: dict[str, Any], **options: Any) -> None:
        """Add an entity or a group with its aliases. options: further fields of `Document`."""
        base, name = f"{namespace}identity/{kind}", source["name"]
        path = f"{base}/name/{name}"
        data["policies"] = rules.identity_policies(kind, path, source.get("policies") or [], self._inventory.report)
        data["metadata"] = source.get("metadata") or {}
        problem = rules.find_name_problem(name, self._names[base])
        self._names[base].add(name.lower())
        owner = Document(kind, path, path, data, tuple(data), source_id=source["id"], **options)
        self._inventory.documents.append(replace(owner, verbatim=True, unsupported=problem) if problem else owner)
        self._add_aliases(owner, source, f"{base}-alias")

    def _add_aliases(self, owner: Document, response: Mapping[str, Any], written_to: str) -> None:
        for alias in _aliases_of(response):
            accessor = alias["mount_accessor"]
            if (mount := self._mounts.get(accessor)) is None:
                continue  # its auth method was disabled, so nobody can log in with it
            name = f"{owner.name}/{mount.path}{alias['name']}"
            if not mount.copied:
                self._inventory.leave_out(
                    name, "the alias's auth method is not copied: create the alias before its user can log in again"
                )
                continue
            if owner.kind == "group" or mount.type in ("jwt", "oidc", "cert", "aws"):
                self._case_sensitive.add(mount.path)
            data = {"name": alias["name"], "mount_accessor": accessor, "canonical_id": owner.source_id}
            if owner.kind == "entity":
                data["custom_metadata"] = alias.get("custom_metadata") or {}
            self._inventory.documents.append(
                Document(
                    "alias",
                    name,
                    owner.path,
                    data,
                    tuple(data),
                    written_to=written_to,
                    select=_select_alias,
                    source_id=alias["id"],
                    references=(accessor, owner.source_id),
                    guards=(mount.path,),
                )
            )

    def _mfa(self, namespace: str) -> None:
        base = f"{namespace}identity/mfa"
        for id_, method in self._api.read_all(f"{base}/method"):
            if id_ in self.ids:
                continue  # inherited from a parent namespace
            if method.get("type") != "totp":
                self._inventory.leave_out(f"{base}/method/{id_}", f"Holdfast has no {method.get('type')} MFA method")
                continue
            # Self-enrollment stays off: no user is enrolled in the target, so a password alone would be enough.
            data = rules.totp_method(method.get("name") or f"migrated-{id_[:8]}", method)
            name, compared = data["method_name"], sorted(data.keys() - {"method_name"})
            path = f"{base}/method/totp/{name}"
            self.ids.add(id_)
            self._inventory.documents.append(
                Document("MFA method", path, path, data, compared, written_to=f"{base}/method/totp", source_id=id_)
            )
            self._inventory.leave_out(
                path,
                "TOTP secrets cannot be read: users cannot log in until you enroll them with"
                f" `holdfast write {base}/method/totp/admin-generate method_id={name} entity_id=ID`",
            )
        path = f"{base}/login-enforcement"
        enforcements = dict(self._api.read_all(path))
        self._inventory.listings.append(Listing("MFA enforcement", path, frozenset(enforcements), f"{path}/"))
        for name, enforcement in enforcements.items():
            self._add_enforcement(namespace, f"{path}/{name}", enforcement)

    def _add_enforcement(self, namespace: str, path: str, enforcement: Mapping[str, Any]) -> None:
        data = {field: self._copied(enforcement.get(field)) for field in ("mfa_method_ids", *_ENFORCED_FOR)}
        references = [id_ for ids in data.values() for id_ in ids]
        data["auth_method_types"] = types = enforcement.get("auth_method_types") or []
        if not types and not any(data[field] for field in _ENFORCED_FOR):
            self._inventory.leave_out(path, "it applies only to auth methods, groups or entities that are not copied")
            return
        guards = [self._mounts[accessor].path for accessor in data["auth_method_accessors"]]
        guards += [mount.path for mount in self._mounts.values() if mount.type in types]
        guards += [mount for id_ in data["identity_entity_ids"] for mount in self._logins[id_]]
        self._inventory.documents.append(
            Document(
                "MFA enforcement",
                path,
                path,
                data,
                tuple(data),
                references=references,
                guards=(namespace,) if data["identity_group_ids"] else guards,
                unsupported=""
                if data["mfa_method_ids"]
                else "Holdfast has none of its MFA methods: create it with TOTP",
            )
        )

    def _oidc(self, namespace: str) -> None:
        base = f"{namespace}identity/oidc"
        roles = read_collection(self._api, "OIDC role", f"{base}/role", "identity/oidc/role/*", self._inventory)
        used = {role.data.get("key") for role in roles}
        for name, key in self._api.read_all(f"{base}/key"):
            if name == "default":
                continue  # built in
            path = f"{base}/key/{name}"
            self._inventory.documents.append(to_document("OIDC key", path, "identity/oidc/key/*", key))
            if name in used:
                self._inventory.leave_out(path, "the key pair is new: verifiers must fetch the target's public keys")
        self._inventory.documents += [
            replace(role, references=find_ids(role.data.get("template", ""), self.ids), grant=True) for role in roles
        ]
        if (self._api.read(f"{base}/config") or {}).get("issuer"):
            self._inventory.leave_out(f"{base}/config", "set the issuer to the URL at which clients reach the target")
        elif roles:
            self._inventory.report(Severity.NOTE, "OIDC issuer", f"{base}/config", rules.NEW_ISSUER)
        for kind in ("client", "provider", "scope", "assignment"):
            for name in self._api.list_keys(f"{base}/{kind}"):
                if (kind, name) not in (("provider", "default"), ("assignment", "allow_all")):
                    self._inventory.leave_out(
                        f"{base}/{kind}/{name}", "the OIDC provider is not copied, because client IDs cannot be set"
                    )

    def _copied(self, ids: Sequence[str] | None) -> list[str]:
        return [id_ for id_ in ids or () if id_ in self.ids]


def _aliases_of(response: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the aliases of an entity, or the single alias of a group."""
    return [alias for alias in response.get("aliases") or [response.get("alias")] if alias]


def _select_alias(owner: Mapping[str, Any], wanted: Mapping[str, Any]) -> Mapping[str, Any] | None:
    identity = wanted["mount_accessor"], wanted["name"]
    return next((alias for alias in _aliases_of(owner) if (alias["mount_accessor"], alias["name"]) == identity), None)
