"""Translates the Kubernetes secrets engine: its connection and roles."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.engines.objects import translate_config, translate_roles

_CONFIG = "kubernetes configuration"

_ROLE = """
    allowed_kubernetes_namespaces allowed_kubernetes_namespace_selector service_account_name kubernetes_role_name
    kubernetes_role_type generated_role_rules name_template token_default_audiences extra_labels extra_annotations
""".split()  # noqa: SIM905


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for a Kubernetes mount."""
    yield from translate_config(scope, _CONFIG, "config", "config", _convert_config)
    if "config" in scope.records and not (scope.records.optional_json("config") or {}).get("service_account_jwt"):
        scope.note(_CONFIG, "config", "there is no token: give the Holdfast pods the Kubernetes role that Vault's have")
    yield from translate_roles(scope, "kubernetes role", "roles", "roles", _convert_role)


def _convert_config(config: Fields) -> dict[str, Any]:
    return config.copy("kubernetes_host", "kubernetes_ca_cert", "service_account_jwt", "disable_local_ca_jwt").finish()


def _convert_role(role: Fields) -> dict[str, Any]:
    return role.copy_if_written(*_ROLE).seconds("token_default_ttl", "token_max_ttl").ignore("name").finish()


def convert_lease(scope: Scope, secret: Mapping[str, Any]) -> dict[str, Any]:  # noqa: ARG001
    """Return the objects that Vault generated for a lease. They all have the name of the service account."""
    return {
        "namespace": secret["service_account_namespace"],
        "name": secret["created_service_account"],
        "generated_role_type": secret["created_role_type"] if secret["created_role"] else "",
        "cluster_role_binding": secret["cluster_role_binding"],
    }
