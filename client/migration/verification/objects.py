"""Reads and compares the objects of the migration's catalog, such as roles and configurations."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

from holdfast.client.migration import rules
from holdfast.client.migration.json_api import BadRequest
from holdfast.client.migration.verification.comparison import Comparison, Pair
from holdfast.client.migration.verification.stores import Data, Store, VaultStore
from holdfast.common.migration import kinds
from holdfast.common.migration.comparison import Schema
from holdfast.common.migration.kinds import ObjectKind
from holdfast.common.migration.version_table import LATER_READS
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_NAMES_ONLY = ("auth/aws/roletag-denylist/*", "pki/certs/*", "pki/certs/revoked/*")
"""The kinds whose objects have no settings."""

_ONLY_IN_SNAPSHOT = ("rabbitmq/roles/*",)
"""A Vault with an audit device fails to return these objects."""

_SECOND_READ = {
    "auth/approle/role/*": ("role/{}/role-id", ("role_id",)),
    "database/static-roles/*": ("static-creds/{}", ("password", "rsa_private_key")),
    "ldap/static-role/*": ("static-cred/{}", ("password",)),
}
"""The fields that another path returns."""


@dataclass(frozen=True)
class Objects:
    """The objects of one kind in a mount or a namespace."""

    kind: ObjectKind
    base: str
    """The path of the mount or namespace."""
    mount_type: str = ""
    """With "auth/" before that of an auth method."""
    ignored: Sequence[str] = ()
    """Further fields that are not compared."""

    @property
    def label(self) -> str:
        """The kind's name in the result."""
        return f"{self.mount_type.removeprefix('auth/')} {self.kind.noun}".lstrip()

    @property
    def route(self) -> str:
        """The kind's key in `declared.py`."""
        return f"{self.mount_type}/{self.kind.path}{'*' if self.kind.is_collection else ''}".lstrip("/")

    @property
    def prefix(self) -> str:
        """The path that lists a collection, or that of a single object, whose name is empty."""
        return self.base + (self.kind.listing or self.kind.path)

    @property
    def schema(self) -> Schema:
        """How the objects are compared."""
        return Schema(self.route)

    @property
    def parameters(self) -> Mapping[str, str]:
        """The kind of each declared parameter."""
        return self.schema.parameters

    @property
    def has_settings(self) -> bool:
        """Whether more than the names of the objects is compared."""
        return self.route not in _NAMES_ONLY

    def to_name(self, key: str) -> str:
        """Return the name of a listed object. An old Vault lists serial numbers with hyphens."""
        return key.replace("-", ":") if self.route.startswith("pki/certs/") else key

    def describe(self, store: Store, name: str) -> Data | None:
        """Return the properties of a listed object, or of the single one."""
        if not self.has_settings:
            return {}
        try:
            data = store.read(self.base + self.kind.path + name)
        except BadRequest, InvalidArgument:
            if self.route != "ssh/config/ca":  # its absence is an error
                raise
            return None
        if data is None:
            return None
        if self.route in _SECOND_READ:
            path, names = _SECOND_READ[self.route]
            more: Data = {}
            with suppress(FailedPrecondition):  # a static role that was never rotated has no password
                more = store.read(self.base + path.format(name)) or {}
            data = {**data, **{field: more.get(field) for field in names}}
        return self.to_properties(data)

    def to_properties(self, data: Data) -> dict[str, Any]:
        """Return the effective values of a response's fields."""
        if self.kind is kinds.MFA_METHODS:  # the import applies Holdfast's limits
            data = {**data, **rules.totp_method(data.get("name") or "", data)}
        return {name: value for name, value in self.schema.to_properties(data).items() if name not in self.ignored}

    def align(self, source: Data | None, target: Data | None) -> Pair:
        """Return the properties to compare."""
        if self.kind.is_collection and (source is None or target is None):
            return source, target
        compared = self.schema.select_compared(source or {}, target or {})
        if source is None or target is None:  # a read of a configuration may return defaults before the first write
            return (source, target) if compared else ({}, {})
        return compared, target


def find_objects(namespace: str, path: str, mount_type: str) -> list[Objects]:
    """Return the objects of the secrets engine or auth method at a path."""
    if not path.startswith("auth/"):
        return [Objects(kind, namespace + path, mount_type) for kind in kinds.ENGINES.get(mount_type, ())]
    own = [replace(kinds.TOKEN_ROLES, path="roles/", noun="role")] if mount_type == "token" else []
    return [Objects(kind, namespace + path, f"auth/{mount_type}") for kind in kinds.AUTH_METHODS.get(mount_type, own)]


def compare_objects(comparison: Comparison, objects: Objects) -> None:
    """Compare the objects of one kind in two stores, unless Vault is too old to return them."""
    vault = comparison.source
    if objects.route in LATER_READS and isinstance(vault, VaultStore) and vault.lacks_route(objects.prefix):
        return

    @cache
    def list_folder(store: Store, folder: str) -> frozenset[str]:
        return frozenset(map(objects.to_name, store.list_keys(objects.prefix + folder)))

    @cache
    def has_issuer(reference: str) -> bool:
        try:
            return comparison.target.read(f"{objects.base}issuer/{reference}") is not None
        except FailedPrecondition, InvalidArgument:
            return False

    def is_listed(store: Store, name: str) -> bool:
        folder = name[: name.rfind("/") + 1]
        return name in list_folder(store, "") or name.removeprefix(folder) in list_folder(store, folder)

    def describe(store: Store, name: str) -> Data | None:
        holders = [one for one in (comparison.source, comparison.target) if not name or is_listed(one, name)]
        if store not in holders:
            return None
        if len(holders) < 2 or objects.route in _ONLY_IN_SNAPSHOT:
            return {}
        described = objects.describe(store, name)
        if described and objects.route == "pki/roles/*" and not has_issuer(described.get("issuer_ref") or "default"):
            # Vault 2.0 then returns its default instead of the stored size.
            return {field: value for field, value in described.items() if field != "signature_bits"}
        return described

    if objects.label == "OIDC provider" and not comparison.source.list_keys(f"{objects.base}identity/oidc/client/"):
        objects = replace(objects, ignored=["issuer"])  # nobody sees it, so each server may use its own address
    names = comparison.walk_both(objects.label, objects.prefix) if objects.kind.is_collection else iter([""])
    names = iter(dict.fromkeys(map(objects.to_name, names)))
    if objects.kind is kinds.MFA_METHODS:  # the import replaces a method of another type with a TOTP method
        path = f"{objects.base}identity/mfa/method/"
        names = (name for name in names if not comparison.reported.explains_absence(objects.label, [path + name]))
    comparison.compare(objects.label, objects.prefix, names, describe, base=objects.base, align=objects.align)
