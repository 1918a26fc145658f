"""Google Cloud: the configuration with its service account key, and the roles with their IDs."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import CONFIG, prerequisite, translate_roles


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the configuration, which Vault does not require but Holdfast does, and the roles."""
    with prerequisite(scope, CONFIG, "config"):
        data = convert_config(scope.records.optional_json("config") or {})
        yield scope.step(CONFIG, "config", "config", data, restriction=True)
    yield from translate_roles(scope, _role, path="import/role/")


def convert_config(stored: dict[str, Any]) -> dict[str, Any]:
    """Return the parameters of the configuration, with the endpoints that Vault uses by default made explicit."""
    fields = Fields(stored).copy_if_set("iam_alias", "gce_alias")
    fields.convert(lambda key: {**key, "token_uri": "https://oauth2.googleapis.com/token"}, "credentials")
    fields.parameters["custom_endpoint"] = {
        "api": fields.take("api_custom_endpoint") or "https://www.googleapis.com",
        "compute": fields.take("compute_custom_endpoint") or "https://compute.googleapis.com",
    }
    return fields.ignore("iam_custom_endpoint", "crm_custom_endpoint", "identity_token_ttl").finish()


def _role(fields: Fields) -> None:
    for parameter, legacy_name in (
        ("bound_projects", "project_id"),
        ("bound_zones", "bound_zone"),
        ("bound_regions", "bound_region"),
        ("bound_instance_groups", "bound_instance_group"),
    ):
        fields.copy_if_set(**{parameter: legacy_name}).copy_if_set(parameter)
    fields.copy_if_set("role_id", "bound_service_accounts", type="role_type").seconds("max_jwt_exp")
    fields.convert(lambda labels: [f"{key}:{value}" for key, value in labels.items()], "bound_labels")
    fields.parameters["allow_gce_inference"] = bool(fields.take("allow_gce_inference"))  # the default is true
