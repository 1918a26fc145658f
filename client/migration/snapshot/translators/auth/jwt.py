"""JWT and OIDC: the configuration with its client secret, and the roles."""

from __future__ import annotations

from collections.abc import Iterator

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import translate_config, translate_roles


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the configuration and the roles."""
    yield from translate_config(scope, _config, path="import/config")
    yield from translate_roles(scope, _role)


def _config(fields: Fields) -> None:
    fields.copy_if_set("oidc_discovery_url", "oidc_discovery_ca_pem", "oidc_client_id", "oidc_client_secret")
    fields.copy_if_set("jwks_url", "jwks_ca_pem", "jwt_validation_pubkeys", "jwt_supported_algs")
    fields.copy_if_set("bound_issuer", "default_role")
    fields.copy_if_set("jwks_pairs", "provider_config", "oidc_response_mode", "oidc_response_types")
    fields.copy("namespace_in_state", "unsupported_critical_cert_extensions")


def _role(fields: Fields) -> None:
    fields.parameters["role_type"] = fields.take("role_type") or "jwt"
    fields.copy_if_written("user_claim", "user_claim_json_pointer", "groups_claim", "claim_mappings", "callback_mode")
    fields.copy_if_written("bound_audiences", "bound_subject", "bound_claims", "bound_claims_type")
    fields.copy_if_written("oidc_scopes", "allowed_redirect_uris").seconds("max_age")
    fields.seconds("clock_skew_leeway", "expiration_leeway", "not_before_leeway")
    fields.copy_if_set("verbose_oidc_logging").ignore("poll_interval")
