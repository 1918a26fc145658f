"""Translates the AWS secrets engine: its credentials, dynamic roles, and static roles with their access keys."""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields, format_time
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.engines.objects import (
    report_root_rotation,
    translate_config,
    translate_roles,
)

_CONFIG, _ROOT = "aws configuration", "config/root"

_NO_ROOT = "config/root was not imported, and without it Holdfast would use the AWS credentials of its own nodes"


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for an AWS mount."""
    yield from translate_config(scope, _CONFIG, _ROOT, _ROOT, partial(_convert_root, scope), restriction=True)
    if not scope.has_failed(_CONFIG, _ROOT) and not scope.records.peek_field(_ROOT, "access_key"):
        scope.note(_CONFIG, _ROOT, "there is no access key: give the Holdfast nodes the IAM role that Vault's have")
    yield from translate_config(scope, _CONFIG, "config/lease", "config/lease", restriction=True)
    yield from translate_roles(scope, "aws role", "role", "roles", partial(_convert_role, scope))
    scope.records.ignore("static-creds/")
    convert = partial(_convert_static_role, scope)
    yield from translate_roles(scope, "aws static role", "static-roles", "import/static-roles", convert)


def _convert_root(scope: Scope, root: Fields) -> dict[str, Any]:
    report_root_rotation(scope, _ROOT, root)
    return root.finish()


def _convert_role(scope: Scope, role: Fields) -> dict[str, Any]:
    if scope.has_failed(_CONFIG, _ROOT):
        raise Unsupported(_NO_ROOT)
    types = role.take("credential_types")
    if "iam_user" in types and scope.has_failed(_CONFIG, "config/lease"):
        raise Unsupported("config/lease, which limits the lifetime of the role's users, was not imported")
    if types == ["iam_user", "federation_token"]:  # Holdfast too serves these only at creds/ and sts/, respectively
        role.ignore("prohibit_flexible_cred_path")
    if "assumed_role" in types:
        role.parameters["vault_session_names"] = True
    arns = [*role.take("policy_arns", ()), *role.take("role_arns", ())]
    if len(types) == len(arns) == 1 and role.take("prohibit_flexible_cred_path"):  # written with the deprecated arn
        return {**role.ignore("policy_arns", "role_arns", "version").finish(), "arn": arns[0]}
    return role.copy(credential_type="credential_types").ignore("version").finish()


def _convert_static_role(scope: Scope, role: Fields) -> dict[str, Any]:
    if scope.has_failed(_CONFIG, _ROOT):
        raise Unsupported(_NO_ROOT)
    key = scope.records.json(f"static-creds/{role.take('name')}")
    state = {
        "password": f"{key['access_key']}:{key['secret_key']}",
        "next_rotation": format_time(key.get("expiration")),
    }
    return {**role.copy("id").finish(), **state}


def convert_lease(scope: Scope, secret: Mapping[str, Any]) -> dict[str, Any]:
    """Return the IAM user of a lease. STS credentials cannot be revoked, and only expire."""
    if secret.get("is_sts"):
        return {}
    if scope.has_failed(_CONFIG, _ROOT):
        raise Unsupported(f"{_NO_ROOT}: revoke the lease in Vault")
    return {"username": secret["username"]}
