"""JWT and OIDC: the configuration with its client secret, and the roles."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields, to_seconds
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import drop_setting, translate_config, translate_roles


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the configuration and the roles."""
    yield from translate_config(scope, partial(_config, scope), path="import/config")
    yield from translate_roles(scope, _role)


def _config(scope: Scope, fields: Fields) -> None:
    fields.copy_if_set("oidc_discovery_url", "oidc_discovery_ca_pem", "oidc_client_id", "oidc_client_secret")
    fields.copy_if_set("jwks_url", "jwks_ca_pem", "jwt_validation_pubkeys", "jwt_supported_algs")
    fields.copy_if_set("bound_issuer", "default_role")
    fields.ignore("namespace_in_state", "unsupported_critical_cert_extensions")
    mode, types = fields.take("oidc_response_mode", ""), fields.take("oidc_response_types", [])
    if mode not in ("", "query") or types not in ([], ["code"]):
        reason = "oidc_response_mode and oidc_response_types: Holdfast always requests a code in the query"
        drop_setting(scope, "config", reason)
    provider = fields.take("provider_config")
    if provider == {"provider": "azure"}:
        drop_setting(scope, "config", "provider_config: a user whose groups do not fit into the token cannot log in")
    elif provider:
        raise Unsupported("Holdfast cannot import provider_config: it reads groups only from the token")


def _role(fields: Fields) -> None:
    fields.parameters["role_type"] = fields.take("role_type") or "jwt"
    fields.copy_if_set("user_claim", "user_claim_json_pointer", "groups_claim", "claim_mappings", "callback_mode")
    fields.copy_if_set("bound_audiences", "bound_subject", "bound_claims", "bound_claims_type")
    fields.copy_if_set("oidc_scopes", "allowed_redirect_uris").seconds("max_age")
    fields.convert(_leeway, "clock_skew_leeway", "expiration_leeway", "not_before_leeway")
    fields.ignore("verbose_oidc_logging", "poll_interval")


def _leeway(nanoseconds: int) -> int:
    """Convert a leeway. A negative value disables it in Vault; 0 would select the default, so use the minimum."""
    return 1 if nanoseconds < 0 else to_seconds(nanoseconds)
