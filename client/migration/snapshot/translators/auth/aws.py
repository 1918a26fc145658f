"""AWS: the configuration, the lists that guard EC2 logins, and the roles with their IDs and resolved principals."""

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

_FOLDERS = ("config/certificate/", "config/sts/", "config/tidy/")


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the lists, the configuration and the roles."""
    yield from require_batches(scope, "EC2 instance", "import/identity-accesslist", "instances", _instances(scope))
    yield from require_batches(scope, "denied role tag", "import/roletag-denylist", "tags", _denied_tags(scope))
    yield from translate_config(scope, _identity_config, "config/identity")
    for prefix in _FOLDERS:
        for name in scope.records.names(prefix):
            with scope.translating(CONFIG, prefix + name):
                is_tidy = prefix == "config/tidy/"
                path = prefix + (name.replace("_", "-") if is_tidy else name)
                fields = scope.fields(prefix + name, path if is_tidy else f"{prefix}*")
                yield scope.step(CONFIG, prefix + name, path, fields.copy("safety_buffer").finish())  # in seconds
    yield from translate_config(scope, record="config/client")
    lookups: set[str] = set()
    yield from translate_roles(scope, partial(_role, lookups), path="import/role/")
    if lookups and not (scope.records.optional_json("config/client") or {}).get("access_key"):
        scope.note(CONFIG, "config/client", "there is no access key: give the Holdfast nodes the IAM role of Vault's")
    scope.records.ignore("config/version")


def _identity_config(fields: Fields) -> None:
    fields.convert(
        lambda handler: handler["auth_metadata"],
        iam_metadata="iam_auth_metadata_handler",
        ec2_metadata="ec2_auth_metadata_handler",
    )


def _role(lookups: set[str], fields: Fields) -> None:
    """Convert a role, and add the AWS services that its logins call to `lookups`."""
    fields.copy_if_written(**{f"bound_{name}": f"bound_{name}_list" for name in _BOUND.split()})
    fields.copy_if_set("role_id", bound_ids="bound_iam_principal_id_list", tag_key="hmac_key")
    role = fields.ignore("version").finish()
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
