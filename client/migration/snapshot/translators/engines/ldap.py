"""Translates the LDAP secrets engine: the connection, dynamic and static roles, and libraries with their check-outs."""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.engines import rotations
from holdfast.client.migration.snapshot.translators.engines.objects import (
    report_root_rotation,
    translate_config,
    translate_roles,
)

_STATIC_ROLE = "ldap static role"

_CREDENTIAL_TYPES = {1: "password", 2: "phrase"}


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for an LDAP mount."""
    scope.records.ignore("password/", "checkout/")  # Holdfast sets a new password at each check-out
    yield from translate_config(scope, "ldap configuration", "config", "config", partial(_convert_config, scope))
    yield from translate_roles(scope, "ldap role", "role", "role", _convert_role)
    log = rotations.read_log(scope, rotations.STATIC_ROTATION)
    for name in scope.records.names("static-role/"):
        with scope.translating(_STATIC_ROLE, name):
            role = Fields(scope.records.json(f"static-role/{name}"))
            account = rotations.convert_static_account(name, Fields(role.take("static_account")), log)
            parameters = {**role.finish(), **account.copy("dn", "last_password").finish()}
            yield scope.step(_STATIC_ROLE, name, f"import/static-role/{name}", parameters, concurrent=True)
    yield from translate_roles(scope, "ldap library", "library", "import/library", partial(_convert_library, scope))


def _convert_config(scope: Scope, config: Fields) -> dict[str, Any]:
    report_root_rotation(scope, "config", config)
    connection = scope.fields(config.take("LDAP", {}), "config").convert(_CREDENTIAL_TYPES.get, "credential_type")
    connection.copy("request_timeout", "connection_timeout")  # stored in seconds
    connection.copy("dereference_aliases")  # even if it is empty
    connection.ignore("last_bind_password", "last_bind_password_rotation")
    config.copy_if_set("length")
    return {**config.finish(), **connection.finish()}


def _convert_role(role: Fields) -> dict[str, Any]:
    return role.ignore("name").finish()


def _convert_library(scope: Scope, library: Fields) -> dict[str, Any]:
    checked_out = {}
    for account in library.take("service_account_names"):
        status = scope.records.json(f"checkout/{account}")
        if not status["is_available"]:
            checked_out[account] = status.get("borrower_entity_id", "")
    return {**library.finish(), "checked_out": checked_out}


def convert_lease(scope: Scope, secret: Mapping[str, Any]) -> dict[str, Any]:  # noqa: ARG001
    """Return the account of a check-out's lease, or the template that deletes a dynamic account."""
    if "service_account_name" in secret:
        return {"service_account_name": secret["service_account_name"]}
    return {"deletion_ldif": secret["deletion_ldif"], "template_data": secret["template_data"]}
