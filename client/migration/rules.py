"""What Holdfast takes over from a Vault object, and how the rest is reported, for the snapshot import and the API copy.

Each of the two decodes its source to the names and units of the API, and then applies these rules. A rule reports what
it changes, and raises Unsupported for what may be a restriction. `name` is the object's full name in the report.
"""

import re
from collections.abc import Callable, Container, Mapping, Sequence
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields, is_set
from holdfast.client.migration.snapshot.report import Severity
from holdfast.common.migration.declared import PARAMETERS
from holdfast.common.migration.properties import COSMETIC
from holdfast.common.migration.version_table import FIELDS

AddFinding = Callable[[Severity, str, str, str], None]
"""Receives the severity, kind, name and reason of a finding."""

NEW_ISSUER = "the issuer defaulted to Vault's api_addr: write that address as issuer, or verifiers see a new one"
UNTUNABLE = ("system", "identity", "cubbyhole")
WITH_LOCKOUT = ("userpass", "ldap", "approle")
DEFAULT_LOCKOUT = {"lockout_threshold": 5, "lockout_duration": 900, "lockout_counter_reset_duration": 900}
TTLS = ("default_lease_ttl", "max_lease_ttl")

_AUDIT_KEYS = ("audit_non_hmac_request_keys", "audit_non_hmac_response_keys")
TUNING: Mapping[str, Any] = {
    **dict.fromkeys((*_AUDIT_KEYS, "passthrough_request_headers", "allowed_response_headers"), ()),
    **dict.fromkeys(("allowed_managed_keys", "delegated_auth_accessors"), ()),
    **dict.fromkeys(("force_no_cache", "trim_request_trailing_slashes"), False),
    "identity_token_key": "",
    "listing_visibility": "hidden",
}
"""The settings that every mount has besides its TTLs, with their defaults."""

_TYPE_ALIASES = {"generic": "kv", "kv-v2": "kv", "aws-ec2": "aws", "openldap": "ldap"}
_NAME_BYTES_MAX = 256
_DECLARED = {**PARAMETERS, "sys/policies/password/*": {"policy": "value", "entropy_source": "nonzero"}}

_HARMLESS: Mapping[str, Mapping[str, str | None]] = {
    "auth/jwt/role/*": {"poll_interval": None},
    "auth/oidc/role/*": {"poll_interval": None},
    "pki/roles/*": {"no_store_metadata": None, "not_before_bound": "permit", "not_after_bound": "permit"},
    "ssh/roles/*": {"role_version": None, "issuer_ref": "default"},
    "sys/quotas/lease-count/*": {"counter": None, "inheritable": None},
}
"""The fields that Holdfast lacks, each with the value that restricts nothing, or with None if no value does."""

_FIXED_AUDIT_OPTIONS = {
    "format": ("json", "the log is written as JSON"),
    "prefix": ("", "lines have no prefix"),
    "log_raw": ("false", "values are always hashed"),
    "filter": ("", "every request is logged"),
    "exclude": ("", "entries have all their fields"),
    "fallback": ("false", "every request is logged"),
}
"""The options that Holdfast lacks, with the value that requests nothing and with what Holdfast does instead."""
_PUBLISHED = {
    "auth": ("vault-plugin-auth-", ("alicloud", "cf", "oci")),
    "database": ("", ()),
    "secret": ("vault-plugin-secrets-", ("ad", "alicloud", "azure", "gcpkms", "mongodbatlas", "terraform")),
}
"""The types that are built into Vault and are also released as programs, with the prefix of those programs' names."""

_ENTERPRISE_ONLY = ("keymgmt", "kmip", "saml", "transform")


def describe_missing_plugin(kind: str, name: str, version: str = "") -> str:
    """Return the reason for leaving out an object whose plug-in is not registered."""
    if name in _ENTERPRISE_ONLY:
        return f"Holdfast cannot import the type {name}"
    prefix, names = _PUBLISHED[kind]
    program = prefix + name if name in names else name
    arguments = f"{f'-version={version} ' if version else ''}{kind} {name}"
    return (
        f"the type {name} is not built in: install the plug-in {program}, and run"
        f" `holdfast plugin register -sha256=SUM -command=FILE {arguments}` before a snapshot import"
    )


def object_fields(route: str, source: Mapping[str, Any], *, is_stored: bool) -> Fields:
    """Return the fields of a stored record or a response. route: the object's key in `declared.py`."""
    declared = _DECLARED.get(route, {})
    if not is_stored:  # a response has its durations in seconds already
        declared = {name: "value" if kind == "duration" else kind for name, kind in declared.items()}
    harmless = [name for name, value in _HARMLESS.get(route, {}).items() if value in (None, source.get(name))]
    harmless += [name for name, added in FIELDS.get(route, {}).items() if not (added.restricts or name in declared)]
    return Fields(source, declared).ignore(*harmless)


def shorten_cosmetic(kind: str, name: str, parameters: Mapping[str, Any], report: AddFinding) -> dict[str, Any]:
    """Return an object's parameters with its description and display name within the limits. Not for secret data."""
    shortened = dict(parameters)
    for field, bytes_max in COSMETIC.items():
        text = parameters.get(field)
        if isinstance(text, str) and len(encoded := text.encode(errors="replace")) > bytes_max:
            shortened[field] = encoded[:bytes_max].decode(errors="ignore")
            report(Severity.NOTE, kind, name, f"its {field} was shortened to {bytes_max:,} bytes")
    return shortened


def mount_type(entry: Mapping[str, Any]) -> str:
    """Return the current name of a mount's type, without the prefix of a namespace's built-in mounts."""
    written: str = entry["type"].removeprefix("ns_")
    return _TYPE_ALIASES.get(written, written)


def mount_parameters(name: str, entry: Mapping[str, Any], report: AddFinding) -> dict[str, Any]:
    """Return the parameters that enable an entry of a mount table, without its tuning."""
    options = dict(entry.get("options") or {})
    if mount_type(entry) != "kv" and options.pop("version", "") != "":  # Vault lets `tune` store it for every type
        report(Severity.NOTE, "mount", name, "the option version is not imported, because only kv has versions")
    fields = Fields(entry).copy("description", "local").copy_if_set("seal_wrap", "external_entropy_access")
    parameters = shorten_cosmetic("mount", name, fields.parameters, report)
    return {**parameters, "type": "kv" if entry["type"] == "kv-v2" else entry["type"], "options": options}


def mount_tuning(name: str, type_: str, config: Mapping[str, Any], report: AddFinding) -> dict[str, Any]:
    """Return the tuning of a mount."""
    fields = Fields(config).copy(*TTLS).ignore("plugin_name", "plugin_version")
    if type_ in (*UNTUNABLE, "token"):
        if any(map(config.get, _AUDIT_KEYS)):
            reason = "audit_non_hmac keys do not apply to built-in mounts: all values are hashed"
            report(Severity.NOTE, "mount", name, reason)
        return fields.parameters
    lockout = fields.take("user_lockout_config", {})
    tuning = fields.copy_if_set(*TUNING, "token_type").finish()
    for key in tuning.get("allowed_managed_keys", ()):
        reason = (
            f"its managed key {key} stays in the HSM or KMS, and is not imported: register a PKCS#11 key at"
            " sys/managed-keys/pkcs11, and grant it by removing its name from allowed_managed_keys and adding it again"
        )
        report(Severity.NOTE, "mount", name, reason)
    if type_ == "approle" and not lockout.get("lockout_threshold"):  # unlike Vault, Holdfast locks no role by default
        lockout = {**lockout, "lockout_threshold": DEFAULT_LOCKOUT["lockout_threshold"]}
    if is_set(lockout) and type_ in WITH_LOCKOUT:
        tuning["user_lockout_config"] = lockout
    elif is_set(lockout) and not lockout.get("lockout_disable"):
        advice = "user lockout is not imported, because this method has no guessable passwords: use a rate limit quota"
        report(Severity.NOTE, "auth setting", name, advice)
    return tuning


def audit_path(path: str) -> str:
    """Return the path that an audit device has in Holdfast. Both paths have a trailing slash."""
    return f"{path.removesuffix('/').replace('/', '-')}/"


def audit_device(name: str, entry: Mapping[str, Any], report: AddFinding) -> tuple[str, dict[str, Any]]:
    """Return an audit device's name in Holdfast and its parameters. Both are empty if it is left out."""
    options, path = dict(entry.get("options") or {}), audit_path(entry["path"])
    if entry["type"] == "file" and str(options.get("file_path") or options.get("path")).lower() == "discard":
        report(
            Severity.LEFT_OUT, "audit device", name, "it discards every entry, so it would have no effect in Holdfast"
        )
        return "", {}
    if path != entry["path"]:
        report(Severity.NOTE, "audit device", name, f"its path is now {path}, because a device's name has no slash")
    for option, (neutral, behavior) in _FIXED_AUDIT_OPTIONS.items():
        value = (options.get(option) or neutral).lower()
        if value != neutral and not (neutral == "false" and value in ("0", "f")):
            del options[option]
            report(Severity.NOTE, "audit device", name, f"the option {option} is not imported: {behavior}")
    parameters = {**Fields(entry).copy("type", "description", "local").parameters, "options": options}
    return path[:-1], shorten_cosmetic("audit device", name, parameters, report)


def find_name_problem(name: str, taken: Container[str]) -> str:
    """Return why an entity or a group cannot keep its name, or "". taken: the other names, in lower case."""
    is_valid = name.isprintable() and name not in ("", ".", "..") and len(name.encode()) <= _NAME_BYTES_MAX
    if is_valid and name.lower() not in taken:
        return ""
    return f"a name must be unique ignoring case, and have at most {_NAME_BYTES_MAX} bytes of printable characters"


def identity_policies(kind: str, name: str, policies: Sequence[str], report: AddFinding) -> list[str]:
    """Return the policies of an entity or a group."""
    allowed = [policy for policy in policies if policy.strip().lower() != "root"]
    if len(allowed) < len(policies):
        report(Severity.LEFT_OUT, f"{kind} policy", name, "only a token can have the root policy")
    return allowed


def totp_method(name: str, method: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parameters of a TOTP method for login MFA, within Holdfast's limits and without self-enrollment."""
    fields = Fields(method).copy("period", "algorithm", "digits", "skew")
    fields.convert(lambda issuer: issuer.replace(":", " "), "issuer").convert(lambda size: max(size, 10), "key_size")
    fields.convert(lambda size: min(size, 2000), "qr_size")
    fields.convert(lambda count: min(count, 100), "max_validation_attempts")
    return {**fields.parameters, "method_name": re.sub("[/:,]", "-", name)}
