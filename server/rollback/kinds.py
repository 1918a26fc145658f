"""The objects of each type of mount that `objects.py` carries, in the order in which they are written."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.core.mounts import table
from holdfast.server.rollback import plugins
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.objects import Credentials, Data, Kind
from holdfast.server.rollback.report import Severity


def _stored(*names: str, record: str = "", **renamed: str) -> Credentials:
    """Return the credentials in an object's record. renamed: the attribute for each parameter of another name."""

    async def credentials(area: Area, path: str) -> Data:
        stored = await area.record(record or path)
        stored |= stored.get("server") or stored.get("directory") or {}  # RADIUS and LDAP logins nest theirs
        if any(stored.get(name) for name in ("next_password", "next_bindpass", "changing")):
            reason = (
                "its rotation was in progress, so the credentials may be outdated: activate Holdfast until it has"
                " finished, and take another snapshot"
            )
            area.add(Severity.FAILED, "root credentials", path, reason)
        attributes = {**{name: name for name in names}, **renamed}
        return {name: _spell(name, stored[at]) for name, at in attributes.items() if stored.get(at)}

    return credentials


def _spell(parameter: str, value: Any) -> Any:
    if parameter == "credentials":
        return json.dumps({"type": "service_account", **value})
    if parameter == "provider_config":
        return json.loads(value)
    return base64.b64encode(value).decode() if isinstance(value, bytes) else value


def _config(*secrets: str, path: str = "config", record: str = "", **options: Any) -> Kind:
    credentials = _stored(*secrets, record=record) if secrets else None
    return Kind(path, "configuration", **{"credentials": credentials, "record": record or path, **options})


def _role(path: str = "roles/", **options: Any) -> Kind:
    return Kind(path, "role", **options)


def _flatten_connection(read: Data) -> Data:
    settings = {name: read.get(name) for name in ("plugin_name", "allowed_roles", "password_policy")}
    if settings["plugin_name"] == "valkey-database-plugin":  # Vault lacks OpenBao's name
        settings["plugin_name"] = "redis-database-plugin"
    details = dict(read.get("connection_details") or {})
    details.pop("connection_url", None)  # a read masks a password in it
    return {**details, **settings, "root_rotation_statements": read.get("root_credentials_rotate_statements")}


async def _connection_secrets(area: Area, path: str) -> Data:
    common = _stored("connection_url", "password", "tls_certificate_key", "private_key")
    return await plugins.secret_details(area, path) | await common(area, path)


async def has_known_connection(area: Area, path: str) -> bool:
    """Return whether a database connection, or that of a role, can be carried. Deny Vault's older copy otherwise."""
    folder, _, name = path.partition("/")
    connection = name if folder == "config" else (await area.record(path)).get("db_name")
    record = await area.record(f"config/{connection}") if connection else {}
    if not record or (record["plugin_name"] in _DATABASE_PLUGINS and not record.get("binary")):
        return True
    if record.get("binary") and await plugins.can_carry(area, path, str(connection)):
        return True
    plugin = record["plugin_name"]  # a binary plug-in can have the name of a built-in one
    kind, credentials = _DATABASE_OBJECTS[folder]
    area.add(Severity.NOT_CARRIED, kind, path, f"connections of the type {plugin} cannot be carried: write it again")
    if credentials and area.was_imported(path):
        area.deny(kind, path, "Vault's older copy may allow more", [f"{credentials}/{name}"])
    return False


def _convert_gcp_role(read: Data) -> Data:
    unused = ("allow_gce_inference", "max_jwt_exp") if read["type"] == "gce" else ()
    labels = [f"{name}:{value}" for name, value in (read.get("bound_labels") or {}).items()]
    return {name: value for name, value in read.items() if name not in unused} | {"bound_labels": labels}


def _convert_aws_role(read: Data) -> Data:
    unused = ("disallow_reauthentication", "allow_instance_migration") if read["auth_type"] == "iam" else ()
    return {name: value for name, value in read.items() if value or name not in unused}


def _convert_radius(read: Data) -> Data:
    return read | {"unregistered_user_policies": ",".join(read.get("unregistered_user_policies") or ())}


def _with_delays_in_seconds(read: Data) -> Data:
    return read | {name: read[name] // 10**9 for name in ("retry_delay", "max_retry_delay") if read.get(name)}


def _as_json(*names: str) -> Any:
    return lambda read: read | {name: json.dumps(read[name], sort_keys=True) for name in names if read.get(name)}


async def _password_hash(area: Area, path: str) -> Data:
    """Return a user's bcrypt hash. If Holdfast has none, replace Vault's password unless it is still the same."""
    user, exists = await area.record(path), await area.read_vault(path) is not None
    if user.get("has_imported_password") and area.was_imported(path) and exists:
        return {}
    unknown = {"password": area.run.snapshot.runtime.random_bytes(32).hex()}
    if user["bcrypt_hash"] and (area.vault_path is None or "password_hash" in await _parameters(area, path)):
        return {"password_hash": user["bcrypt_hash"]}
    reason = "Vault cannot use the password's hash: the user cannot log in until you set a password"
    area.add(Severity.NOT_CARRIED, "user", path, reason)
    return unknown


async def _parameters(area: Area, path: str) -> frozenset[str]:
    return await area.run.vault.parameters(f"{area.vault_path}{path}")


_LDAP = ("bindpass", "client_tls_key")
_USERS, _GROUPS = Kind("users/", "user"), Kind("groups/", "group mapping")
_JWT = (_config(credentials=_stored("provider_config", oidc_client_secret="client_secret")), _role("role/"))  # noqa: S106
_UNVERIFIED = {"verify_connection": False}
_DATABASE_PLUGINS = frozenset(
    f"{name}-database-plugin"
    for name in ("postgresql", "mysql", "mysql-aurora", "mysql-rds", "mysql-legacy", "mongodb", "redis", "valkey")
)
_DATABASE_OBJECTS = {
    "config": ("database connection", ""),
    "roles": ("role", "creds"),
    "static-roles": ("static role", "static-creds"),
}

AUTH_METHODS: Mapping[str, Sequence[Kind]] = {
    "approle": (_role("role/", ignored=frozenset({"role_id"}), immutable=frozenset({"local_secret_ids"})),),
    "aws": (
        _config("secret_key", path="config/client"),
        _config(path="config/identity"),
        _config(path="config/tidy/identity-accesslist"),
        _config(path="config/tidy/roletag-denylist"),
        Kind("config/certificate/", "certificate", listing="config/certificates"),
        Kind("config/sts/", "STS role"),
        _role("role/", convert=_convert_aws_role, assigned=("role_id",)),
        Kind("roletag-denylist/", "denied role tag"),
    ),
    "azure": (_config("client_secret", convert=_with_delays_in_seconds), _role("role/")),
    "cert": (_config(), _role("certs/")),
    "gcp": (_config("credentials"), _role("role/", convert=_convert_gcp_role, assigned=("role_id",))),
    "github": (_config(), Kind("map/teams/", "team mapping"), Kind("map/users/", "user mapping")),
    "jwt": _JWT,
    "kerberos": (_config("keytab"), _config(*_LDAP, path="config/ldap"), _GROUPS),
    "kubernetes": (_config("token_reviewer_jwt"), _role("role/")),
    "ldap": (_config(*_LDAP), _GROUPS, _USERS),
    "oidc": _JWT,
    "radius": (
        _config("secret", convert=_convert_radius, ignored=frozenset({"require_message_authenticator"})),
        _USERS,
    ),
    "userpass": (Kind("users/", "user", _password_hash),),
}

ENGINES: Mapping[str, Sequence[Kind]] = {
    "aws": (
        _config("secret_key", path="config/root"),
        _config(path="config/lease"),
        _role(),
        Kind("static-roles/", "static role"),
    ),
    "database": (
        Kind(
            "config/",
            "database connection",
            _connection_secrets,
            _flatten_connection,
            fixed=_UNVERIFIED,
            free_form=True,
            is_carried=has_known_connection,
        ),
        _role(is_carried=has_known_connection),
    ),
    "gcp": (
        Kind("config", "configuration", _stored("credentials")),
        Kind("roleset/", "roleset", assigned=("service_account_email",)),
        Kind("static-account/", "static account"),
        Kind("impersonated-account/", "impersonated account"),
    ),
    "kubernetes": (_config("service_account_jwt"), _role()),
    "kv": (),
    "ldap": (
        _config(record="config/root", credentials=_stored("client_tls_key", record="config/root", bindpass="password")),
        _role("role/"),
        Kind("library/", "library"),
    ),
    "pki": (
        *(Kind(f"config/{name}", "configuration") for name in ("cluster", "urls", "crl", "auto-tidy")),
        _role(ignored=frozenset({"subject_order", "allow_token_displayname"})),
        Kind("config/acme", "configuration", ignored=frozenset({"allowed_addresses"}), switch="enabled"),
    ),
    "rabbitmq": (_config(path="config/lease"), _role(convert=_as_json("vhosts", "vhost_topics"))),
    "ssh": (_role(), Kind("config/zeroaddress", "configuration")),
    "totp": (),
    "transit": (Kind("config/keys", "configuration"), Kind("cache-config", "configuration")),
}


def is_known(mount: table.Mount) -> bool:
    """Return whether a mount is of a type that can be carried."""
    return mount.type in (AUTH_METHODS if mount.kind is table.Kind.AUTH else ENGINES)


PASSWORD_POLICIES = Kind("sys/policies/password/", "password policy")

MFA_METHODS = Kind(
    "identity/mfa/method/totp/", "MFA method", convert=lambda read: read | {"method_name": read.get("name")}
)

MFA_ENFORCEMENTS = Kind("identity/mfa/login-enforcement/", "MFA enforcement")

NAMESPACE: Sequence[Kind] = (
    Kind("auth/token/roles/", "token role"),
    Kind("identity/oidc/config", "OIDC issuer"),
    Kind("identity/oidc/key/", "OIDC key"),
    Kind("identity/oidc/role/", "OIDC role"),
    Kind("identity/oidc/scope/", "OIDC scope"),
    Kind("identity/oidc/assignment/", "OIDC assignment"),
    Kind("identity/oidc/client/", "OIDC client", assigned=("client_id", "client_secret")),
    Kind("identity/oidc/provider/", "OIDC provider", ignored=frozenset({"issuer"})),
    Kind("sys/quotas/rate-limit/", "rate limit quota", ignored=frozenset({"name", "type", "inheritable"})),
)
"""The objects of a namespace's built-in mounts. Rate limits come last, because they also slow the rollback."""
