"""Translates the Kubernetes secrets engine: its connection and roles."""

from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.engines.objects import translate_config, translate_roles

_CONFIG = "kubernetes configuration"


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for a Kubernetes mount."""
    yield from translate_config(scope, _CONFIG, "config", "config")
    if "config" in scope.records and not scope.records.peek_field("config", "service_account_jwt"):
        scope.note(_CONFIG, "config", "there is no token: give the Holdfast pods the Kubernetes role that Vault's have")
    yield from translate_roles(scope, "kubernetes role", "roles", "roles", _convert_role)


def _convert_role(role: Fields) -> dict[str, Any]:
    return role.ignore("name").finish()


def convert_lease(scope: Scope, secret: Mapping[str, Any]) -> dict[str, Any]:  # noqa: ARG001
    """Return the objects that Vault generated for a lease. They all have the name of the service account."""
    return {
        "namespace": secret["service_account_namespace"],
        "name": secret["created_service_account"],
        "generated_role_type": secret["created_role_type"] if secret["created_role"] else "",
        "cluster_role_binding": secret["cluster_role_binding"],
    }
