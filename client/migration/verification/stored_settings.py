"""Finds the value that Vault's record of a role, key or configuration has for each field of a read.

A field is looked up under its own name, in any of Go's spellings, so only the exceptions are listed. Like `stored.py`,
this shares no table with the translators.
"""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.verification.objects import Objects
from holdfast.client.migration.verification.stores import Data

_NESTED = ("LDAP", "aia_uris", "statements", "static_account")
"""The parts of a record whose fields a read returns at the top level."""

_OTHER_NAMES: Mapping[str, Sequence[str]] = {
    "algorithm": ("signing_algorithm",),
    "allow_bare_domains": ("allow_base_domain",),
    "allowed_issuers": ("allowed_issuers=",),
    "allowed_user_key_lengths": ("allowed_user_key_types_lengths",),
    "bound_instance_groups": ("bound_instance_group",),
    "bound_projects": ("project_id",),
    "bound_regions": ("bound_region",),
    "bound_zones": ("bound_zone",),
    "client_type": ("type",),
    "creation_statements": ("creation",),
    "credential_type": ("credential_types",),
    "eab_policy": ("eab_policy_name",),
    "enable_aia_url_templating": ("enable_templating",),
    "ext_key_usage": ("extended_key_usage_list",),
    "issuer_name": ("name",),
    "issuer_ref": ("issuer",),
    "key_name": ("name",),
    "kubernetes_ca_cert": ("ca_cert",),
    "kubernetes_host": ("host",),
    "leaf_not_after_behavior": ("not_after_behavior",),
    "max_ttl": ("lease_max",),
    "public_key": ("key",),
    "renew_statements": ("renewal",),
    "revocation_statements": ("revocation",),
    "rollback_statements": ("rollback",),
    "rotation_statements": ("rotation",),
    "secret_id_bound_cidrs": ("bound_cidr_list_list", "bound_cidr_list"),
    "ttl": ("token_ttl", "lease"),
    "type": ("role_type",),
}

_ENUMERATIONS: Mapping[str, Sequence[str]] = {
    "algorithm": ("SHA1", "SHA256", "SHA512", "MD5"),
    "client_type": ("confidential", "public"),
    "credential_type": ("password", "rsa_private_key", "client_certificate"),
    "leaf_not_after_behavior": ("err", "truncate", "permit", "always_enforce_err"),
    "token_type": ("default", "service", "batch", "default-service", "default-batch"),
}
"""The fields that are stored as a position in a list."""

_IN_SECONDS = (
    "connection_timeout",
    "dial_timeout",
    "read_timeout",
    "request_timeout",
    "auth/aws/config/tidy/identity-accesslist safety_buffer",
    "auth/aws/config/tidy/roletag-denylist safety_buffer",
    "gcp/impersonated-account/* ttl",
    "totp/keys/* period",
)
_READ_IN_NANOSECONDS = ("max_retry_delay", "retry_delay")

_ONLY_THROUGH_API: Mapping[str, Sequence[str]] = {
    "auth/cert/crls/*": ("cdp", "serials"),
    "database/config/*": ("connection_details",),
    "gcp/roleset/*": ("bindings",),
    "gcp/static-account/*": ("bindings",),
    "identity/oidc/provider/*": ("issuer",),
    "ldap/config": ("credential_type",),
    "pki/issuer/*": ("revocation_signature_algorithm", "usage"),
    "sys/quotas/config": ("rate_limit_exempt_paths", "absolute_rate_limit_exempt_paths"),
    "sys/quotas/rate-limit/*": ("path",),
    "transit/keys/*": ("kdf", "keys", "type"),
}
"""The fields that a read computes from a record in ways that only Vault can confirm."""


def find_settings(objects: Objects, record: Data, found: Data) -> Data:
    """Return a record's values for the properties in `found`, which are the cluster's.

    A field that the record lacks is omitted, and so is an empty one for which the cluster has the default: Vault
    fills those in when it reads an old record.
    """
    parts = [part for part in (*map(record.get, _NESTED), record) if isinstance(part, dict)]
    values = {_fold(name): value for part in parts for name, value in part.items()}
    settings = {}
    for name in sorted(found.keys() - _ONLY_THROUGH_API.get(objects.route, ())):
        spellings = [f"{name}_duration", f"{name}_list", name, *_OTHER_NAMES.get(name, ())]
        if name.startswith("token_") and name != "token_type":
            spellings.append(name.removeprefix("token_"))
        if not (candidates := [values[_fold(spelling)] for spelling in spellings if _fold(spelling) in values]):
            continue
        value = next(filter(None, candidates), candidates[0])
        if value in (None, "") and objects.schema.is_unset(name, found[name]):
            continue
        with suppress(*DECODING_ERRORS):
            settings[name] = _decode(objects, name, value)
    return {name: value for name, value in objects.to_properties(settings).items() if name in settings}


def _fold(name: str) -> str:
    return name.replace("_", "").lower()


def _decode(objects: Objects, name: str, value: Any) -> Any:
    if isinstance(value, str) and name.endswith("_statements"):
        return [value] if value else []
    if not isinstance(value, int):
        return value
    if name in _ENUMERATIONS:
        return _ENUMERATIONS[name][value]
    is_read_as_stored = name in (*_IN_SECONDS, *_READ_IN_NANOSECONDS) or f"{objects.route} {name}" in _IN_SECONDS
    return math.ceil(value / 10**9) if objects.parameters.get(name) == "duration" and not is_read_as_stored else value
