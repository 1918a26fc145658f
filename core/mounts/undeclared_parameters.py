"""Handles parameters that Vault clients send but an operation does not declare: ignore, warn or reject."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from holdfast.core.plugin.fields import Field, Object, repeats_path
from holdfast.proto.errors import InvalidArgument

_UNSAFE_TO_IGNORE = frozenset(
    (
        "allowed_entity_aliases", "backup", "bound_instance_group", "bound_region",
        "bound_service_account_namespace_selector", "bound_zone", "client_tls_cert", "client_tls_key",
        "credential_config", "enforce_leaf_not_after_behavior", "entity_alias", "entropy_source",
        "excluded_dns_domains", "excluded_email_addresses", "excluded_ip_ranges", "excluded_uri_domains",
        "identity_token_audience",
        "issuer_ref", "iv", "jwks_pairs", "key_usage", "managed_key_id", "managed_key_name", "max_age", "migrate",
        "not_after", "password_hash", "path_suffix", "pem_keys", "permitted_email_addresses", "permitted_ip_ranges",
        "permitted_uri_domains", "pgp_keys", "project_id", "provider_config", "recovery_pgp_keys", "recovery_shares",
        "recovery_threshold", "role_tag", "root_token_pgp_key", "rotation_period", "rotation_schedule",
        "self_managed_password", "service_accounts", "signature_context", "user_claim_json_pointer",
        "username_as_alias",
    )
)  # fmt: skip
"""Vault parameters that Holdfast does not support on every path and that are unsafe to ignore: doing so could return
keys unencrypted or drop a restriction.
"""


def declared_only(
    data: Mapping[str, Any], declared: Mapping[str, Field], *, path: str = "", within: str = ""
) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Return the declared parameters and the names of non-empty undeclared ones, including those of nested objects.

    Vault ignores unknown parameters, and its clients rely on that. Raises InvalidArgument for a parameter that is
    unsafe to ignore.
    """
    accepted, ignored = dict[str, Any](), list[str]()
    for name, value in data.items():
        field = declared.get(name)
        if field is None:
            if value and not repeats_path(path, value):
                if name in _UNSAFE_TO_IGNORE:
                    raise InvalidArgument(
                        f"Holdfast does not support {name} on this path, and ignoring it would change the"
                        " meaning of the request: remove the parameter if you do not need it",
                        field=within + name,
                    )
                ignored.append(within + name)
            continue
        if isinstance(field, Object) and field.members is not None and isinstance(value, dict):
            value, nested = declared_only(value, field.members, path=path, within=f"{within}{name}.")
            ignored += nested
        accepted[name] = value
    return accepted, tuple(ignored)
