"""Translates the database engine: connections with their current passwords, dynamic roles and static roles."""

import base64
from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.client.migration import rules
from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators import catalog
from holdfast.client.migration.snapshot.translators.engines import rotations
from holdfast.client.migration.snapshot.translators.engines.objects import report_root_rotation, translate_roles
from holdfast.common import database_drivers

_CONNECTION, _STATIC_ROLE = "database connection", "database static role"


_DETAILS = """
    connection_url username password username_template password_authentication auth_type self_managed
    max_open_connections max_idle_connections max_connection_lifetime
    tls_ca tls_certificate_key tls_certificate private_key tls_server_name tls_skip_verify
    disable_escaping use_private_ip
""".split()  # noqa: SIM905
"""The connection details that Holdfast implements. Vault stores any other parameter there too, without effect."""

_CREDENTIAL_TYPES = {1: "rsa_private_key", 2: "client_certificate"}

_HIDDEN_DETAILS = ("service_account_json",)
"""The credentials of cloud IAM authentication, which `auth_type` selects and the cluster rejects."""


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for a database mount."""
    root_log = rotations.read_log(scope, rotations.ROOT_ROTATION)
    for name in scope.records.names("config/"):
        with scope.translating(_CONNECTION, name):
            yield from _translate_connection(scope, name, root_log)
    yield from translate_roles(scope, "database role", "role", "roles", _convert_role)
    static_log = rotations.read_log(scope, rotations.STATIC_ROTATION)
    for name in scope.records.names("static-role/"):
        with scope.translating(_STATIC_ROLE, name):
            role = _convert_static_role(name, scope.fields(f"static-role/{name}", "static-roles/*"), static_log)
            if _is_supported(scope, role["db_name"]):
                yield scope.step(_STATIC_ROLE, name, f"import/static-roles/{name}", role, concurrent=True)
            else:
                scope.leave_out(_STATIC_ROLE, name, "the plug-in of the role's connection is not registered")


def _is_supported(scope: Scope, connection: str) -> bool:
    """Return whether Holdfast has the plug-in of a connection. A deleted connection can be created again."""
    config = scope.records.peek.optional_json(f"config/{connection}")
    return config is None or is_built_in(config["plugin_name"]) or catalog.has_plugin(scope, *_plugin_of(config))


def is_built_in(plugin_name: str) -> bool:
    """Return whether Holdfast has its own driver for a plug-in."""
    return plugin_name in database_drivers.DRIVERS


def _plugin_of(config: Mapping[str, Any]) -> catalog.Plugin:
    return catalog.Plugin("database", config["plugin_name"], catalog.external_version(config.get("plugin_version")))


def _translate_connection(scope: Scope, name: str, log: rotations.LogEntries) -> Iterator[Step]:
    config = scope.fields(f"config/{name}", "config/*")
    plugin = _plugin_of(scope.records.json(f"config/{name}"))
    if not _is_supported(scope, name):
        scope.leave_out(_CONNECTION, name, rules.describe_missing_plugin(*plugin))
        return
    report_root_rotation(scope, name, config)
    stored = config.take("connection_details", {})
    details = Fields(stored).copy(*_DETAILS).parameters
    # Vault stores and returns every parameter that it does not know, such as those that Terraform and hvac repeat.
    details["details"] = {key: value for key, value in stored.items() if key not in (*_DETAILS, *_HIDDEN_DETAILS)}
    if not is_built_in(plugin.name):  # the plug-in receives every detail as Vault stored it
        details = (
            Fields(stored)
            .copy("connection_url", "username", "password", "max_open_connections", "self_managed")
            .parameters
        )
        details |= {"details": stored, "plugin_version": plugin.version}
    config.copy(root_rotation_statements="root_credentials_rotate_statements").ignore("plugin_version")
    parameters = {**config.finish(), **details, "next_password": _find_next_password(name, details, log)}
    yield scope.step(_CONNECTION, name, f"import/config/{name}", parameters)
    if scope.has_failed(_CONNECTION, name) and parameters.get("username_template"):
        # After rotate-root nobody else knows the password, so the connection is worth more than its template.
        kind = f"{_CONNECTION} with the default username_template"
        yield scope.step(kind, name, f"import/config/{name}", {**parameters, "username_template": ""})


def _find_next_password(name: str, details: Mapping[str, Any], log: rotations.LogEntries) -> str:
    """Return the password of an unfinished rotation of a connection's own user, or ""."""
    for entry in log:
        new, current = entry.get("NewPassword", ""), details.get("password")
        is_same_user = (entry.get("ConnectionName"), entry.get("UserName")) == (name, details.get("username"))
        if is_same_user and new != current and entry.get("OldPassword") in (current, new):  # Vault 1.21 logs new twice
            return str(new)
    return ""


def _convert_statements(role: Fields, *kinds: str) -> dict[str, Any]:
    """Return the statement parameters of a role. Before 0.10, Vault stored one string under another name."""
    statements, parameters = Fields(role.take("statements", {})), {}
    for kind in kinds:
        parameter = "renew_statements" if kind == "renewal" else f"{kind}_statements"
        old = statements.take(parameter, "")
        parameters[parameter] = statements.take(kind) or old
    statements.finish()
    if credential_type := role.take("credential_type"):
        if credential_type not in _CREDENTIAL_TYPES:
            raise Unsupported("Holdfast does not know the role's credential_type")
        parameters["credential_type"] = _CREDENTIAL_TYPES[credential_type]
    role.copy_if_set("credential_config")
    return parameters


def _convert_role(role: Fields) -> dict[str, Any]:
    statements = _convert_statements(role, "creation", "revocation", "rollback", "renewal")
    return {**role.ignore("name").finish(), **statements}


def _convert_static_role(name: str, role: Fields, log: rotations.LogEntries) -> dict[str, Any]:
    statements = _convert_statements(role, "rotation")
    stored = role.take("static_account")
    if statements.get("credential_type") == "rsa_private_key":  # the cluster stores the key in place of a password
        stored = {**stored, "password": _decode(stored.get("private_key")), "private_key": None}
        log = [{**entry, "new_password": _decode(entry.get("new_private_key"))} for entry in log]
    account = rotations.convert_static_account(name, Fields(stored), log)
    account.copy("rotation_schedule").seconds("rotation_window").ignore("schedule")  # the parsed rotation_schedule
    role.ignore("name")
    return {**role.finish(), **statements, **{name: value for name, value in account.finish().items() if value}}


def _decode(value: str | None) -> str:
    return base64.b64decode(value or "").decode()


def convert_lease(scope: Scope, secret: Mapping[str, Any]) -> dict[str, Any]:
    """Return what is needed to renew and drop a lease's user. Old leases name only the role, not the connection."""
    db_name = secret.get("db_name") or scope.records.peek.json(f"role/{secret['role']}")["db_name"]
    if not _is_supported(scope, db_name):
        raise Unsupported("the plug-in of the lease's connection is not registered: register it, or revoke the lease")
    statements = secret.get("revocation_statements") or []
    return {
        "username": secret["username"],
        "role": secret["role"],
        "db_name": db_name,
        "revocation_statements": statements,
    }
