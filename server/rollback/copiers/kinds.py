"""How `objects.py` copies back the kinds of the migration's catalog. Only the exceptions are listed here."""

import base64
import json
from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.common import database_drivers
from holdfast.common.content_digest import changed_fields
from holdfast.common.extended_key_usages import is_restricted_only_in_holdfast, normalize_usage
from holdfast.common.migration import kinds as catalog
from holdfast.core.mounts import table
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers import plugins
from holdfast.server.rollback.copiers.objects import Credentials, Data, Kind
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
        empty = {name: {} if name == "provider_config" else "" for name in attributes}
        cleared = {name: empty[name] for name in changed_fields(area.imported_detail(path) or "{}", empty)}
        return cleared | {name: _spell(name, stored[at]) for name, at in attributes.items() if stored.get(at)}

    return credentials


def _spell(parameter: str, value: Any) -> Any:
    if parameter == "credentials":
        return json.dumps({"type": "service_account", **value})
    if parameter == "provider_config":
        return json.loads(value)
    return base64.b64encode(value).decode() if isinstance(value, bytes) else value


def _flatten_connection(read: Data) -> Data:
    settings = {name: read.get(name) for name in ("plugin_name", "allowed_roles", "password_policy")}
    if settings["plugin_name"] == "valkey-database-plugin":  # Vault lacks OpenBao's name
        settings["plugin_name"] = "redis-database-plugin"
    details = dict(read.get("connection_details") or {})
    details.pop("connection_url", None)  # a read masks a password in it
    return {**details, **settings, "root_rotation_statements": read.get("root_credentials_rotate_statements")}


async def _connection_secrets(area: Area, path: str) -> Data:
    common = _stored("connection_url", "password", "tls_certificate_key", "private_key")
    secrets = await common(area, path)
    if (await area.record(path)).get("binary"):  # a plugin's record has them among its details
        secrets = {name: value for name, value in secrets.items() if value}
    return await plugins.secret_details(area, path) | secrets


async def has_known_connection(area: Area, path: str) -> bool:
    """Return whether a database connection, or that of a role, can be carried. Deny Vault's older copy otherwise."""
    folder, _, name = path.partition("/")
    connection = name if folder == "config" else (await area.record(path)).get("db_name")
    record = await area.record(f"config/{connection}") if connection else {}
    if not record or (record["plugin_name"] in database_drivers.DRIVERS and not record.get("binary")):
        return True
    if record.get("binary") and await plugins.can_carry(area, path, str(connection)):
        return True
    plugin = record["plugin_name"]  # a binary plug-in can have the name of a built-in one
    kind, credentials = _DATABASE_OBJECTS[folder]
    area.add(Severity.NOT_CARRIED, kind, path, f"connections of the type {plugin} cannot be carried: write it again")
    if credentials and area.was_imported(path):
        area.deny(kind, path, "Vault's older copy may allow more", [f"{credentials}/{name}"])
    return False


def _convert_gcp_config(read: Data) -> Data:
    """Add the default aliases, which Vault's read omits."""
    return {"iam_alias": "role_id", "gce_alias": "role_id"} | read


def _convert_gcp_role(read: Data) -> Data:
    unused = ("allow_gce_inference", "max_jwt_exp") if read["type"] == "gce" else ()
    labels = [f"{name}:{value}" for name, value in (read.get("bound_labels") or {}).items()]
    return {name: value for name, value in read.items() if name not in unused} | {"bound_labels": labels}


def _convert_aws_role(read: Data) -> Data:
    unused = ("disallow_reauthentication", "allow_instance_migration") if read["auth_type"] == "iam" else ()
    return {name: value for name, value in read.items() if value or name not in unused}


def _convert_radius(read: Data) -> Data:
    return read | {"unregistered_user_policies": ",".join(read.get("unregistered_user_policies") or ())}


def _respell_usages(role: Data) -> Data:
    """Use Vault's names if it would ignore all extended key usages, and so issue certificates for every purpose."""
    if not is_restricted_only_in_holdfast(role):
        return role
    return role | {"ext_key_usage": [normalize_usage(name) for name in role["ext_key_usage"]]}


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
_JWT = _stored("provider_config", oidc_client_secret="client_secret")  # noqa: S106
_DATABASE_OBJECTS = {
    "config": ("database connection", ""),
    "roles": ("role", "creds"),
    "static-roles": ("static role", "static-creds"),
}

_OWN_MODULE = frozenset(
    {
        "auth/cert/crls/",
        "database/static-roles/",
        "ldap/static-role/",
        *(f"pki/{path}" for path in ("key/", "issuer/", "config/issuers", "config/keys", "certs/", "certs/revoked/")),
        "ssh/config/ca",
        "totp/keys/",
        "transit/keys/",
    }
)
"""The kinds that a read and a write cannot copy, by mount type and path. Other modules copy them."""

_OPTIONS: Mapping[str, Mapping[str, Any]] = {
    "auth/approle/role/": {"ignored": frozenset({"role_id"}), "immutable": frozenset({"local_secret_ids"})},
    "auth/aws/config/client": {"credentials": _stored("secret_key")},
    "auth/aws/role/": {"convert": _convert_aws_role, "assigned": ("role_id",)},
    "auth/azure/config": {"credentials": _stored("client_secret"), "convert": _with_delays_in_seconds},
    "auth/azure/role/": {"ignored": frozenset({"vault_matching"})},
    "auth/gcp/config": {"credentials": _stored("credentials"), "convert": _convert_gcp_config},
    "auth/gcp/role/": {
        "convert": _convert_gcp_role,
        "assigned": ("role_id",),
        "ignored": frozenset({"vault_matching"}),
    },
    "auth/jwt/config": {"credentials": _JWT},
    "auth/kerberos/config": {"credentials": _stored("keytab")},
    "auth/kerberos/config/ldap": {"credentials": _stored(*_LDAP)},
    "auth/kerberos/groups/": {"name": "group mapping"},
    "auth/kubernetes/config": {"credentials": _stored("token_reviewer_jwt")},
    "auth/ldap/config": {"credentials": _stored(*_LDAP)},
    "auth/ldap/groups/": {"name": "group mapping"},
    "auth/oidc/config": {"credentials": _JWT},
    "auth/radius/config": {
        "credentials": _stored("secret"),
        "convert": _convert_radius,
        "ignored": frozenset({"reauthenticate_on_renewal", "require_message_authenticator"}),
    },
    "auth/userpass/users/": {"credentials": _password_hash},
    "aws/config/root": {"credentials": _stored("secret_key")},
    "aws/roles/": {"ignored": frozenset({"vault_session_names"})},
    "database/config/": {
        "name": "database connection",
        "credentials": _connection_secrets,
        "convert": _flatten_connection,
        "fixed": {"verify_connection": False},
        "free_form": True,
        "keeps_credentials": True,
        "is_carried": has_known_connection,
    },
    "database/roles/": {"is_carried": has_known_connection},
    "gcp/config": {"credentials": _stored("credentials"), "record": ""},
    "gcp/roleset/": {"assigned": ("service_account_email",)},
    "identity/mfa/method/totp/": {"convert": lambda read: read | {"method_name": read.get("name")}},
    "identity/oidc/client/": {"assigned": ("client_id", "client_secret")},
    "identity/oidc/config": {"record": ""},
    "identity/oidc/provider/": {"ignored": frozenset({"issuer"})},
    "kubernetes/config": {"credentials": _stored("service_account_jwt")},
    "ldap/config": {
        "record": "config/root",
        "credentials": _stored("client_tls_key", record="config/root", bindpass="password"),
    },
    **{f"pki/config/{name}": {"record": ""} for name in ("cluster", "urls", "auto-tidy")},
    "pki/config/crl": {"record": "", "ignored": frozenset({"max_staleness"})},
    "pki/config/acme": {"record": "", "ignored": frozenset({"allowed_addresses"}), "switch": "enabled"},
    "pki/roles/": {"ignored": frozenset({"subject_order", "allow_token_displayname"}), "respell": _respell_usages},
    "rabbitmq/roles/": {"convert": _as_json("vhosts", "vhost_topics")},
    "ssh/config/zeroaddress": {"record": ""},
    "sys/quotas/rate-limit/": {
        "name": "rate limit quota",
        "ignored": frozenset({"name", "type", "inheritable"}),
        "mount_parameter": "path",
    },
    "transit/cache-config": {"record": ""},
    "transit/config/keys": {"record": ""},
}
"""The fields of `Kind` that do not follow from the catalog, by mount type and path."""


def _adapt(kind: catalog.ObjectKind, prefix: str = "") -> Kind:
    defaults: dict[str, Any] = {
        "name": kind.noun,
        "listing": kind.listing.removesuffix("/"),
        "record": "" if kind.is_collection else kind.path,
    }
    return Kind(kind.path, **{**defaults, **_OPTIONS.get(prefix + kind.path, {})})


def _adapt_all(kinds: Sequence[catalog.ObjectKind], prefix: str = "") -> Sequence[Kind]:
    return tuple(_adapt(kind, prefix) for kind in kinds if prefix + kind.path not in _OWN_MODULE)


AUTH_METHODS = {name: _adapt_all(kinds, f"auth/{name}/") for name, kinds in catalog.AUTH_METHODS.items()}
ENGINES = {name: _adapt_all(kinds, f"{name}/") for name, kinds in catalog.ENGINES.items()}
PASSWORD_POLICIES = _adapt(catalog.PASSWORD_POLICIES)
MFA_METHODS = _adapt(catalog.MFA_METHODS)
MFA_ENFORCEMENTS = _adapt(catalog.MFA_ENFORCEMENTS)
TOKEN_ROLES = _adapt(catalog.TOKEN_ROLES)

NAMESPACE = _adapt_all((*catalog.OIDC, catalog.QUOTAS))
"""The other objects of a namespace's built-in mounts. Rate limits come last, because they also slow the rollback."""


def is_known(mount: table.Mount) -> bool:
    """Return whether a mount is of a type that can be carried."""
    return mount.type in (AUTH_METHODS if mount.kind is table.Kind.AUTH else ENGINES)
