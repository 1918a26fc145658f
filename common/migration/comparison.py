"""Decides whether Vault's read of an object and Holdfast's mean the same, for the verification and the rollback.

Every parameter that Holdfast declares is compared, and every other field that both sides return. The exceptions are
in this file. A stored setting that Holdfast does not know is the import's to report.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from holdfast.common.content_digest import canonical
from holdfast.common.durations import parse_seconds
from holdfast.common.migration.declared import DEFAULTS, PARAMETERS
from holdfast.common.migration.properties import Data, find_changed, normalize
from holdfast.common.migration.version_table import fill_empty, implied_values

_IGNORED: Mapping[str, Sequence[str]] = {
    "auth/azure/config": ("root_password_expiration_date",),  # informational
    "auth/azure/role/*": ("vault_matching",),  # the import sets these, and Vault always behaves so
    "auth/gcp/role/*": ("vault_matching",),
    "auth/radius/config": ("reauthenticate_on_renewal",),
    "aws/roles/*": ("vault_session_names",),
    "auth/kerberos/config": tuple(  # Vault has them only at config/ldap
        name for name in PARAMETERS["auth/kerberos/config"] if name.startswith(("token_", "alias_"))
    ),
    "database/config/*": ("plugin_version", "running_plugin_version"),  # each product versions its built-in plugins
    "identity/mfa/login-enforcement/*": ("namespace_id",),
    "identity/mfa/method/totp/*": ("namespace_id", "name"),  # compared as method_name
    "pki/issuer/*": ("revocation_time_rfc3339",),  # compared as revocation_time
    "transit/keys/*": ("name", "backup_info", "restore_info"),  # the key's history
}

_APPLIED_DEFAULTS: Mapping[str, Data] = {"pki/config/crl": {"max_staleness": 24 * 3600}}
"""What a read returns for settings that Vault lacks, and whose declaration has no default."""

_DEPRECATED = ("policies", "bound_cidrs", "num_uses", "ttl", "max_ttl", "period", "explicit_max_ttl")
"""Older names of the `token_*` parameters. Each applies unless the current one is set."""

_NEVER_LIMITED = ("sys/generate-recovery-token/", "sys/generate-root/", "sys/health", "sys/seal-status", "sys/unseal")
"""The paths that Vault exempts from quotas by default, and Holdfast always."""


def _describe_exemptions(config: Data) -> Data:
    lists = {name: [path.lstrip("/") for path in config[name] or ()] for name in config if name.endswith("_paths")}
    return {name: [path for path in paths if not path.startswith(_NEVER_LIMITED)] for name, paths in lists.items()}


def _describe_default_role(config: Data) -> Data:
    return {"default_role": (config.get("default_role") or "").lower()}


def _describe_key_versions(key: Data) -> Data:
    """Keep the public key of each version. Its other fields vary with Vault's release."""
    versions = (key.get("keys") or {}).items()
    return {"keys": {number: isinstance(entry, dict) and entry.get("public_key") for number, entry in versions}}


_EFFECTIVE: Mapping[str, Callable[[Data], Data]] = {
    "auth/cert/crls/*": lambda crl: {"cdp": crl["cdp"]["url"], "serials": None} if crl.get("cdp") else {},  # refreshed
    "auth/jwt/config": _describe_default_role,
    "auth/oidc/config": _describe_default_role,
    "ldap/config": lambda config: {"userattr": config.get("userattr") or "cn"},
    "pki/config/crl": lambda config: {"expiry": config.get("expiry") or "72h"},
    "pki/roles/*": lambda role: {"signature_bits": role.get("signature_bits") or 256},
    "sys/quotas/config": _describe_exemptions,
    "transit/keys/*": _describe_key_versions,
}
"""Returns the fields that are compared in another form than they are read."""


@dataclass(frozen=True)
class Schema:
    """The rules for the objects of one kind."""

    route: str = ""
    """The kind's key in `declared.py`. Without one, no field has a default or an exception."""

    @property
    def parameters(self) -> Mapping[str, str]:
        """The kind of each declared parameter."""
        return PARAMETERS.get(self.route, {})

    def to_effective(self, data: Data) -> dict[str, Any]:
        """Return a response with the values that apply, in the API's spelling."""
        fields = fill_empty(self.route, data)
        if self.route in _EFFECTIVE:
            fields |= _EFFECTIVE[self.route](data)
        for name in _DEPRECATED:
            if f"token_{name}" in self.parameters and (value := fields.pop(name, None)):
                fields[f"token_{name}"] = fields.get(f"token_{name}") or value
        if not (fields.get("password") or fields.get("rsa_private_key")):
            fields.pop("last_vault_rotation", None)  # a static role that was never rotated
        return fields

    def to_properties(self, data: Data) -> dict[str, Any]:
        """Return the effective values of a response's fields, in a comparable form."""
        ignored = _IGNORED.get(self.route, ())
        fields = self.to_effective(data)
        return {name: self.normalize(name, value) for name, value in fields.items() if name not in ignored}

    def normalize(self, name: str, value: Any) -> Any:
        """Return a field in a comparable form, with a duration in seconds."""
        if isinstance(value, str) and self.parameters.get(name) == "duration":
            seconds = parse_seconds(value)
            value = value if seconds is None else math.ceil(seconds)
        elif isinstance(value, str | Mapping) and name != "password":
            value = canonical(value)
        return normalize(name, value)

    def list_defaults(self, name: str) -> list[Any]:
        """Return the values, other than an empty one, that a parameter can have without being written."""
        tables = (DEFAULTS.get(self.route, {}), _APPLIED_DEFAULTS.get(self.route, {}), implied_values(self.route))
        return [table[name] for table in tables if name in table]

    def is_unset(self, name: str, value: Any) -> bool:
        """Return whether a property has a value that it can have without being written."""
        return value in (None, "default", *(self.normalize(name, default) for default in self.list_defaults(name)))

    def select_compared(self, source: Data, target: Data) -> Data:
        """Return the source's properties to compare. A parameter that one side omits must be unset in the other."""
        return {
            name: source.get(name)
            for name, value in sorted({**target, **source}.items())
            if (name in source and name in target) or (name in self.parameters and not self.is_unset(name, value))
        }

    def find_differences(self, wanted: Data, current: Data) -> set[str]:
        """Return the fields of `wanted` that mean something else in the response `current`."""
        source = self.to_properties(wanted)
        target = self.to_properties({name: value for name, value in current.items() if name in wanted})
        return wanted.keys() & find_changed(self.select_compared(source, target), target)
