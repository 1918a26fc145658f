"""Kubernetes: the configuration with its reviewer token, and the roles."""

from __future__ import annotations

from collections.abc import Iterator

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import translate_config, translate_roles


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the configuration and the roles."""
    yield from translate_config(scope, _config)
    yield from translate_roles(scope, _role)


def _config(fields: Fields) -> None:
    fields.copy_if_set(kubernetes_host="host", kubernetes_ca_cert="ca_cert")
    fields.copy_if_set(
        "token_reviewer_jwt", "pem_keys", "issuer", "disable_local_ca_jwt", "use_annotations_as_alias_metadata"
    )
    fields.parameters["disable_iss_validation"] = bool(fields.take("disable_iss_validation"))  # the default is true


def _role(fields: Fields) -> None:
    fields.copy_if_set("bound_service_account_names", "bound_service_account_namespaces")
    fields.copy_if_set("bound_service_account_namespace_selector", "audience", "alias_name_source")
