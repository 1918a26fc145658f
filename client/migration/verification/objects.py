"""Reads and compares the objects of the migration's catalog, such as roles and configurations.

Every parameter that Holdfast declares is compared, and every other field that both sides return. The exceptions are
in this file. A stored setting that Holdfast does not know is the import's to report.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

from holdfast.client.migration import rules
from holdfast.client.migration.json_api import BadRequest
from holdfast.client.migration.snapshot.declared import DEFAULTS, PARAMETERS
from holdfast.client.migration.verification.comparison import Comparison, Pair
from holdfast.client.migration.verification.properties import normalize
from holdfast.client.migration.verification.stores import Data, Store
from holdfast.common.durations import parse_seconds
from holdfast.common.migration import kinds
from holdfast.common.migration.kinds import ObjectKind
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_NAMES_ONLY = ("auth/aws/roletag-denylist/*", "pki/certs/*", "pki/certs/revoked/*")
"""The kinds whose objects have no settings."""

_ONLY_IN_SNAPSHOT = ("rabbitmq/roles/*",)
"""A Vault with an audit device fails to return these objects."""

_IGNORED: Mapping[str, Sequence[str]] = {
    "auth/azure/config": ("root_password_expiration_date",),  # informational
    "auth/kerberos/config": tuple(  # Vault has them only at config/ldap
        name for name in PARAMETERS["auth/kerberos/config"] if name.startswith(("token_", "alias_"))
    ),
    "database/config/*": ("plugin_version", "running_plugin_version"),  # each product versions its built-in plugins
    "identity/mfa/login-enforcement/*": ("namespace_id",),
    "identity/mfa/method/totp/*": ("namespace_id", "name"),  # compared as method_name
    "pki/issuer/*": ("revocation_time_rfc3339",),  # compared as revocation_time
    "transit/keys/*": ("name", "backup_info", "restore_info"),  # the key's history
}

_IMPLIED: Mapping[str, Data] = {
    "auth/kerberos/config/ldap": {"use_pre111_group_cn_behavior": True, "case_sensitive_names": True},
    "auth/ldap/config": {
        "case_sensitive_names": True,
        "dereference_aliases": "never",
        "groupfilter": "(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))",
        "request_timeout": 90,
        "tls_max_version": "tls12",
        "token_type": "default",
        "use_pre111_group_cn_behavior": True,
        "userfilter": "({{.UserAttr}}={{.Username}})",
    },
    "pki/config/crl": {"expiry": "72h"},
    "pki/roles/*": {"subject_order": "vault", "serial_number_source": "json-csr"},
}
"""What an omitted parameter means in Vault, where that is not Holdfast's default."""

_DEPRECATED = ("policies", "bound_cidrs", "num_uses", "ttl", "max_ttl", "period", "explicit_max_ttl")
"""Older names of the `token_*` parameters. Each applies unless the current one is set."""

_SECOND_READ = {
    "auth/approle/role/*": ("role/{}/role-id", ("role_id",)),
    "database/static-roles/*": ("static-creds/{}", ("password", "rsa_private_key")),
    "ldap/static-role/*": ("static-cred/{}", ("password",)),
}
"""The fields that another path returns."""


_NEVER_LIMITED = ("sys/generate-recovery-token/", "sys/generate-root/", "sys/health", "sys/seal-status", "sys/unseal")
"""The paths that Vault exempts from quotas by default, and Holdfast always."""


def _describe_exemptions(config: Data) -> Data:
    lists = {name: [path.lstrip("/") for path in config[name] or ()] for name in config if name.endswith("_paths")}
    return {name: [path for path in paths if not path.startswith(_NEVER_LIMITED)] for name, paths in lists.items()}


def _describe_key_versions(key: Data) -> Data:
    """Keep the public key of each version. Its other fields vary with Vault's release."""
    versions = (key.get("keys") or {}).items()
    return {"keys": {number: isinstance(entry, dict) and entry.get("public_key") for number, entry in versions}}


_EFFECTIVE: Mapping[str, Callable[[Data], Data]] = {
    "auth/cert/crls/*": lambda crl: {"cdp": crl["cdp"]["url"], "serials": None} if crl.get("cdp") else {},  # refreshed
    "identity/mfa/method/totp/*": lambda method: rules.totp_method(method.get("name") or "", method),
    "ldap/config": lambda config: {"userattr": config.get("userattr") or "cn"},
    "pki/roles/*": lambda role: {"signature_bits": role.get("signature_bits") or 256},
    "sys/quotas/config": _describe_exemptions,
    "transit/keys/*": _describe_key_versions,
}
"""Returns the fields that are compared in another form than they are read."""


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
    def parameters(self) -> Mapping[str, str]:
        """The kind of each declared parameter."""
        return PARAMETERS.get(self.route, {})

    @property
    def has_settings(self) -> bool:
        """Whether more than the names of the objects is compared."""
        return self.route not in _NAMES_ONLY

    def describe(self, store: Store, name: str) -> Data | None:
        """Return the properties of a listed object, or of the single one."""
        if not self.has_settings:
            return {}
        try:
            data = store.read(self.base + self.kind.path + name)
        except (BadRequest, InvalidArgument):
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
        fields = dict(data)
        if self.route in _EFFECTIVE:
            fields |= _EFFECTIVE[self.route](data)
        for name in _DEPRECATED:
            if f"token_{name}" in self.parameters and (value := fields.pop(name, None)):
                fields[f"token_{name}"] = fields.get(f"token_{name}") or value
        if not (fields.get("password") or fields.get("rsa_private_key")):
            fields.pop("last_vault_rotation", None)  # a static role that was never rotated
        ignored = (*_IGNORED.get(self.route, ()), *self.ignored)
        return {name: self.normalize(name, value) for name, value in fields.items() if name not in ignored}

    def normalize(self, name: str, value: Any) -> Any:
        """Return a field in a comparable form, with a duration in seconds."""
        if isinstance(value, str) and self.parameters.get(name) == "duration":
            seconds = parse_seconds(value)
            value = value if seconds is None else math.ceil(seconds)
        elif isinstance(value, str) and name != "password":
            value = value.strip()
        return normalize(name, value)

    def is_unset(self, name: str, value: Any) -> bool:
        """Return whether a property has a value that it can have without being written."""
        defaults = (table.get(self.route, {}).get(name) for table in (DEFAULTS, _IMPLIED))
        return value is None or any(value == self.normalize(name, default) for default in defaults)

    def align(self, source: Data | None, target: Data | None) -> Pair:
        """Return the properties to compare. A parameter that one side omits must be unset in the other."""
        if self.kind.is_collection and (source is None or target is None):
            return source, target
        expected, found = source or {}, target or {}
        compared = {
            name: expected.get(name)
            for name, value in sorted({**found, **expected}.items())
            if (name in expected and name in found) or (name in self.parameters and not self.is_unset(name, value))
        }
        if source is None or target is None:  # a read of a configuration may return defaults before the first write
            return (source, target) if compared else ({}, {})
        return compared, found


def find_objects(namespace: str, path: str, mount_type: str) -> list[Objects]:
    """Return the objects of the secrets engine or auth method at a path."""
    if not path.startswith("auth/"):
        return [Objects(kind, namespace + path, mount_type) for kind in kinds.ENGINES.get(mount_type, ())]
    own = [replace(kinds.TOKEN_ROLES, path="roles/", noun="role")] if mount_type == "token" else []
    return [Objects(kind, namespace + path, f"auth/{mount_type}") for kind in kinds.AUTH_METHODS.get(mount_type, own)]


def compare_objects(comparison: Comparison, objects: Objects) -> None:
    """Compare the objects of one kind in two stores."""

    @cache
    def list_folder(store: Store, folder: str) -> frozenset[str]:
        return frozenset(store.list_keys(objects.prefix + folder))

    def is_listed(store: Store, name: str) -> bool:
        folder = name[: name.rfind("/") + 1]
        return name in list_folder(store, "") or name.removeprefix(folder) in list_folder(store, folder)

    def describe(store: Store, name: str) -> Data | None:
        holders = [one for one in (comparison.source, comparison.target) if not name or is_listed(one, name)]
        if store not in holders:
            return None
        return objects.describe(store, name) if len(holders) == 2 and objects.route not in _ONLY_IN_SNAPSHOT else {}

    if objects.label == "OIDC provider" and not comparison.source.list_keys(f"{objects.base}identity/oidc/client/"):
        objects = replace(objects, ignored=["issuer"])  # nobody sees it, so each server may use its own address
    names = comparison.walk_both(objects.label, objects.prefix) if objects.kind.is_collection else iter([""])
    if objects.kind is kinds.MFA_METHODS:  # the import replaces a method of another type with a TOTP method
        path = f"{objects.base}identity/mfa/method/"
        names = (name for name in names if not comparison.reported.explains_absence(objects.label, [path + name]))
    comparison.compare(objects.label, objects.prefix, names, describe, base=objects.base, align=objects.align)
