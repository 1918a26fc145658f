"""Translates the SSH engine: the CA, the roles, and the one-time passwords, which are imported with their leases."""

import hashlib
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields, to_seconds
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.engines.objects import parse_duration, translate_roles
from holdfast.common.migration.version_table import absent_values

_CA, _ROLE = "ssh CA", "ssh role"

_MANAGED_KEY = (
    "the CA is a managed key, so the mount cannot sign: if it is in the nodes' PKCS#11 token, register and grant it,"
    " and then write managed_key_name to config/ca"
)

_NOT_BEFORE_SINCE_VERSION, _NOT_BEFORE_S = 3, 30
"""The first role version that stores not_before_duration, and the value that earlier versions use."""

_SIGNER_SINCE_VERSION = 2
"""The first role version in which an empty algorithm_signer does not mean SHA-1."""


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for an SSH mount."""
    scope.records.ignore("config/ca_public_key", "public_key", "config/migrationLog", "salt", "otp/")
    default_issuer: tuple[str, ...] = ()
    public_key = ""
    with scope.translating(_CA, "config/ca"):
        private_key, default_issuer = _read_ca(scope)
        if private_key:
            public_key = _read_public_key(scope)
            yield scope.step(_CA, "config/ca", "import/ca", {"private_key": private_key, "public_key": public_key})
    for name in [name for name in scope.records.names("config/") if "managed_key" in name]:
        scope.records.ignore(f"config/{name}")
        scope.leave_out(_CA, "config/ca", _MANAGED_KEY)
    convert = partial(_convert_role, default_issuer, has_rsa_ca=public_key.startswith("ssh-rsa "))
    yield from translate_roles(scope, _ROLE, "roles", "roles", convert)
    if public_key and absent_values("ssh/roles/*", scope.report.version)["allow_empty_principals"]:
        reason = f"as in {scope.report.version}, they sign without principals: set allow_empty_principals=false later"
        scope.note(_ROLE, "roles/*", reason)
    with scope.translating("ssh configuration", "config/zeroaddress"):
        names = (scope.records.optional_json("config/zeroaddress") or {}).get("roles") or ()
        if roles := [name for name in names if f"roles/{name}" in scope.records and not scope.has_failed(_ROLE, name)]:
            yield scope.step("ssh configuration", "config/zeroaddress", "config/zeroaddress", {"roles": roles})


def _read_ca(scope: Scope) -> tuple[str, tuple[str, ...]]:
    """Return the CA's private key, or "" if there is no CA, and the ID and name that OpenBao's roles know it by."""
    records = scope.records
    if (issuers := records.optional_json("config/issuers")) is None:
        if "config/ca_private_key" in records:
            records.ignore("config/ca_bundle")
            return records.json("config/ca_private_key")["key"], ()
        return (records.optional_json("config/ca_bundle") or {}).get("certificate", ""), ()
    records.ignore("config/ca_private_key", "config/ca_bundle")  # OpenBao has converted it to an issuer
    private_key, references = "", tuple[str, ...]()
    for issuer_id in records.names("config/issuer/"):
        issuer = records.json(f"config/issuer/{issuer_id}")
        if issuer_id == issuers.get("default"):
            private_key, references = issuer["private_key"], (issuer_id, issuer.get("name", ""))
        else:
            scope.leave_out(_CA, issuer.get("name") or issuer_id, "only an SSH mount's default CA is imported")
    return private_key, references


def _read_public_key(scope: Scope) -> str:
    """Return the CA's public key as it was written. Early versions store the text itself under another name."""
    records = scope.records.peek
    if stored := records.optional_json("config/ca_public_key"):
        return str(stored.get("key", ""))
    return records.read("public_key").decode(errors="replace") if "public_key" in records else ""


def _convert_role(default_issuer: tuple[str, ...], role: Fields, *, has_rsa_ca: bool) -> dict[str, Any]:
    """Return a role's parameters, upgraded as Vault upgrades an old role when it first reads it."""
    if role.take("key_type") not in ("ca", "otp"):
        raise Unsupported("dynamic SSH keys are not supported: use a role with key_type ca or otp")
    if role.take("issuer_ref", "") not in ("", "default", *default_issuer):
        raise Unsupported("the role does not use the mount's default CA, which is the only one that is imported")
    if role.take("key_type") == "otp":
        role.ignore("allow_empty_principals")
    role.convert(parse_duration, "ttl", "max_ttl")
    lengths = role.take("allowed_user_key_types_lengths") or role.take("allowed_user_key_lengths", {})
    not_before_s = to_seconds(role.take("not_before_duration", 0))
    if role.take("role_version", 0) < _NOT_BEFORE_SINCE_VERSION:
        not_before_s = _NOT_BEFORE_S
    is_before_signers = role.take("role_version", 0) < _SIGNER_SINCE_VERSION and role.take("key_type") == "ca"
    if is_before_signers and has_rsa_ca and not role.take("algorithm_signer"):
        role.ignore("algorithm_signer").parameters["algorithm_signer"] = "ssh-rsa"
    return {**role.finish(), "allowed_user_key_lengths": lengths, "not_before_duration": not_before_s}


def convert_lease(scope: Scope, secret: Mapping[str, Any]) -> dict[str, Any]:
    """Return a lease's one-time password, with its server and user unless it has been used."""
    records = scope.records.peek
    digest = hashlib.sha256(records.read("salt") + secret["otp"].encode()).hexdigest()
    unused = Fields(records.optional_json(f"otp/{digest}") or {})
    return {"otp": secret["otp"], **unused.copy("ip", "username", "role_name").finish()}
