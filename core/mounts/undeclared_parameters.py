"""Members that Vault's clients send and an operation does not declare: left out, named, or refused. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from holdfast.core.plugin.fields import Field, Object, stands_in
from holdfast.proto.errors import InvalidArgument

_NEVER_LEFT_OUT = frozenset(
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
"""Members of Vault's that Holdfast does not have everywhere, and without which a request would do something else: give
away keys that were to be encrypted, or drop a restriction."""


def declared_only(
    data: Mapping[str, Any], declared: Mapping[str, Field], *, path: str = "", within: str = ""
) -> tuple[dict[str, Any], tuple[str, ...]]:
    """The members that are declared, and the names of those that are not and ask for something; of objects with
    declared members as well. For clients of Vault, which refuses none. Raises InvalidArgument for one that Vault would
    not leave out either, since it means something there."""
    known, others = dict[str, Any](), list[str]()
    for name, value in data.items():
        field = declared.get(name)
        if field is None:
            if value and not stands_in(path, value):
                if name in _NEVER_LEFT_OUT:
                    raise InvalidArgument(
                        f"Holdfast does not have {name} here, and does not leave it out, since it matters in Vault:"
                        " send the request without it if it need not hold",
                        field=within + name,
                    )
                others.append(within + name)
            continue
        if isinstance(field, Object) and field.members is not None and isinstance(value, dict):
            value, more = declared_only(value, field.members, path=path, within=f"{within}{name}.")
            others += more
        known[name] = value
    return known, tuple(others)
