"""AWS: the configuration, the lists that guard EC2 logins, and the roles with their IDs and resolved principals."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from functools import partial
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import (
    CONFIG,
    prerequisite,
    require_batches,
    translate_config,
    translate_roles,
    unix_time,
)

_BOUND = (
    "ami_id account_id ec2_instance_id iam_principal_arn iam_role_arn iam_instance_profile_arn region subnet_id vpc_id"
)

_RECORDS = {
    "config/certificate/": "aws_public_cert type",
    "config/sts/": "sts_role external_id",
    "config/tidy/": "safety_buffer disable_periodic_tidy",
}
"""The fields of the records in each folder."""


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the lists, the configuration and the roles."""
    yield from require_batches(scope, "EC2 instance", "import/identity-accesslist", "instances", _instances(scope))
    yield from require_batches(scope, "denied role tag", "import/roletag-denylist", "tags", _denied_tags(scope))
    yield from translate_config(scope, _identity_config, "config/identity")
    for prefix, names in _RECORDS.items():
        for name in scope.records.names(prefix):
            with scope.translating(CONFIG, prefix + name):
                data = Fields(scope.records.json(prefix + name)).copy(*names.split()).finish()
                path = prefix + (name.replace("_", "-") if prefix == "config/tidy/" else name)
                yield scope.step(CONFIG, prefix + name, path, data)
    yield from translate_config(scope, _client_config, "config/client")
    lookups: set[str] = set()
    yield from translate_roles(scope, partial(_role, lookups), path="import/role/")
    if lookups and not (scope.records.optional_json("config/client") or {}).get("access_key"):
        scope.note(CONFIG, "config/client", "there is no access key: give the Holdfast nodes the IAM role of Vault's")
    scope.records.ignore("config/version")


def _client_config(fields: Fields) -> None:
    fields.copy("access_key", "secret_key", "endpoint", "iam_endpoint", "sts_endpoint", "sts_region", "role_arn")
    fields.copy("iam_server_id_header_value", "allowed_sts_header_values", "use_sts_region_from_client")
    fields.copy("max_retries", "disable_automated_rotation").seconds("identity_token_ttl")


def _identity_config(fields: Fields) -> None:
    fields.copy_if_set("iam_alias", "ec2_alias").convert(
        lambda handler: handler["auth_metadata"],
        iam_metadata="iam_auth_metadata_handler",
        ec2_metadata="ec2_auth_metadata_handler",
    )


def _role(lookups: set[str], fields: Fields) -> None:
    """Convert a role, and add the AWS services that its logins call to `lookups`."""
    fields.copy_if_written(**{f"bound_{name}": f"bound_{name}_list" for name in _BOUND.split()})
    fields.copy_if_set("role_id", "auth_type", bound_ids="bound_iam_principal_id_list", tag_key="hmac_key")
    fields.copy_if_set("inferred_entity_type", "inferred_aws_region", "role_tag")
    fields.copy("resolve_aws_unique_ids", "allow_instance_migration", "disallow_reauthentication").ignore("version")
    role = fields.parameters
    if role.get("auth_type") == "ec2" or "inferred_entity_type" in role:
        lookups.add("ec2")
    if any(arn.endswith("*") and arn.count("/") > 1 for arn in role.get("bound_iam_principal_arn", ())):
        lookups.add("iam")


def _instances(scope: Scope) -> Iterator[tuple[str, dict[str, Any]]]:
    for name in scope.records.names("whitelist/identity/"):
        with prerequisite(scope, "EC2 instance", name):
            fields = Fields(scope.records.json(f"whitelist/identity/{name}"))
            fields.copy("role", "client_nonce", "pending_time", "disallow_reauthentication")
            fields.convert(unix_time, "creation_time", "last_updated_time", "expiration_time")
            yield name, {"instance_id": name, **fields.finish()}


def _denied_tags(scope: Scope) -> Iterator[tuple[str, dict[str, Any]]]:
    for name in scope.records.names("blacklist/roletag/"):
        with prerequisite(scope, "denied role tag", name):
            fields = Fields(scope.records.json(f"blacklist/roletag/{name}")).convert(unix_time, "creation_time")
            yield name, {"role_tag": base64.b64decode(name).decode(), **fields.ignore("expiration_time").finish()}
