"""Google Cloud: the configuration with its service account key, and the roles with their IDs."""

from collections.abc import Iterator

from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import (
    translate_config,
    translate_roles,
)


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the configuration and the roles."""
    yield from translate_config(scope, _config)
    yield from translate_roles(scope, _role, path="import/role/")


def _config(fields: Fields) -> None:
    fields.copy_if_set("credentials").convert(
        lambda handler: handler["auth_metadata"],
        iam_metadata="iam_auth_metadata_handler",
        gce_metadata="gce_auth_metadata_handler",
    )
    services = ("api", "compute", "iam", "crm")
    fields.parameters["custom_endpoint"] = {name: fields.take(f"{name}_custom_endpoint", "") for name in services}


def _role(fields: Fields) -> None:
    if not fields.take("role_id"):
        raise Unsupported("it has no role_id yet, which names its entity alias: read the role once in a current Vault")
    for parameter, legacy_name in (
        ("bound_projects", "project_id"),
        ("bound_zones", "bound_zone"),
        ("bound_regions", "bound_region"),
        ("bound_instance_groups", "bound_instance_group"),
    ):
        fields.copy_if_set(**{parameter: legacy_name}).copy_if_set(parameter)
    fields.copy_if_set("role_id", "bound_service_accounts", type="role_type")
    fields.convert(lambda labels: [f"{key}:{value}" for key, value in labels.items()], "bound_labels")
    fields.parameters["allow_gce_inference"] = bool(fields.take("allow_gce_inference"))  # the default is true
    if fields.parameters.get("type") == "iam":
        fields.parameters["vault_matching"] = True
