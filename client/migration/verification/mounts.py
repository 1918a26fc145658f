"""Compares the contents of secrets engines and auth methods."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from functools import cache, partial
from typing import NamedTuple

from holdfast.client.migration.verification.comparison import Comparison, digest, select
from holdfast.client.migration.verification.stores import Data, Store
from holdfast.common import json_codec
from holdfast.proto.errors import FailedPrecondition


class Collection(NamedTuple):
    """The objects under a list path.

    fields: the fields to compare. Without fields, only the names are compared.
    read_path: where an object is read, if not under `list_path`.
    records: where a snapshot has the objects, if not under `list_path`.
    """

    noun: str
    list_path: str
    fields: Sequence[str] = ()
    read_path: str = ""
    records: str = ""


_LOGIN = ("token_policies", "token_ttl", "token_max_ttl", "token_explicit_max_ttl", "token_period", "token_num_uses")
_PKI_ROLE = ("allowed_domains", "allow_any_name", "allow_subdomains", "allow_bare_domains", "ttl", "max_ttl")
_SSH_ROLE = ("key_type", "default_user", "allowed_users", "allowed_domains")
_DATABASE_ROLE = ("db_name", "creation_statements", "revocation_statements", "default_ttl", "max_ttl")
_ROLES, _LOGIN_ROLES = Collection("role", "roles/", records="role/"), Collection("role", "role/", _LOGIN)
_MAPPINGS = (
    Collection("group", "groups/", ("policies",), records="group/"),
    Collection("user", "users/", ("policies",), records="user/"),
)
_KEY = ("type", "latest_version", "min_decryption_version", "min_encryption_version", "exportable", "deletion_allowed")

_COLLECTIONS: Mapping[str, Sequence[Collection]] = {
    "transit": [Collection("key", "keys/", _KEY, records="policy/")],
    "pki": [
        Collection("role", "roles/", _PKI_ROLE, records="role/"),
        Collection("issuer", "issuers/", records="config/issuer/"),
        Collection("certificate", "certs/"),
        Collection("revocation", "certs/revoked/", records="revoked/"),
    ],
    "ssh": [Collection("role", "roles/", _SSH_ROLE)],
    "totp": [Collection("key", "keys/", records="key/")],
    "database": [
        Collection("role", "roles/", _DATABASE_ROLE, records="role/"),
        Collection("connection", "config/", ("plugin_name", "allowed_roles")),
        Collection("static role", "static-roles/", ("username", "password"), "static-creds/", records="static-role/"),
    ],
    "ldap": [
        Collection("role", "role/"),
        Collection("static role", "static-role/", ("username", "password"), "static-cred/"),
    ],
    "aws": [_ROLES],
    "gcp": [
        Collection("roleset", "rolesets/", records="roleset/"),
        Collection("static account", "static-accounts/", records="static-account/"),
    ],
    "kubernetes": [Collection("role", "roles/")],
    "rabbitmq": [_ROLES],
    "auth/token": [Collection("role", "roles/", ("allowed_policies", "disallowed_policies", "orphan"))],
    "auth/userpass": [Collection("user", "users/", _LOGIN, records="user/")],
    "auth/cert": [Collection("role", "certs/", _LOGIN, records="cert/"), Collection("CRL", "crls/")],
    "auth/ldap": _MAPPINGS,
    "auth/kerberos": _MAPPINGS[:1],
    "auth/radius": _MAPPINGS[1:],
    "auth/aws": [Collection("role", "roles/", _LOGIN, "role/", "role/")],
    "auth/gcp": [Collection("role", "roles/", _LOGIN, "role/", "role/")],
    **{f"auth/{name}": [_LOGIN_ROLES] for name in ("approle", "jwt", "oidc", "kubernetes", "azure")},
}


def find_collections(path: str, mount_type: str) -> Sequence[Collection]:
    """Return the collections of the secrets engine or auth method at a path."""
    return _COLLECTIONS.get(f"auth/{mount_type}" if path.startswith("auth/") else mount_type, ())


def to_listed_name(collection: Collection, record: str) -> str:
    """Return the name under which the API lists a record. Serial numbers are stored with hyphens."""
    return record.replace("-", ":") if collection.list_path.startswith("certs/") else record


def compare_mount(comparison: Comparison, namespace: str, path: str, entry: Data) -> None:
    """Compare what a mount holds. entry: the mount's entry in the cluster's `sys/mounts` or `sys/auth`."""
    base, is_auth = namespace + path, path.startswith("auth/")
    for collection in find_collections(path, entry["type"]):
        compare_collection(comparison, f"{entry['type']} {collection.noun}", base, collection)
    if is_auth and entry["type"] == "approle":
        in_source, in_target = (store.list_keys(f"{base}role/") for store in (comparison.source, comparison.target))
        for role in sorted(set(in_source).intersection(in_target)):
            accessors = comparison.walk_both("secret ID", prefix := f"{base}role/{role}/secret-id/")
            comparison.compare("secret ID", prefix, accessors, partial(describe_secret_id, f"{base}role/{role}"))
    elif entry["type"] == "kv" and (entry.get("options") or {}).get("version", "2") == "2":
        _compare_versioned_mount(comparison, base)
    elif entry["type"] == "kv":
        comparison.compare("secret", base, comparison.walk_both("secret", base), partial(_describe_secret, base))
    elif not is_auth:
        leases = comparison.walk_both("lease", f"{namespace}sys/leases/lookup/{path}")
        comparison.compare("lease", base, leases, partial(describe_lease, namespace, path))


def compare_collection(comparison: Comparison, kind: str, base: str, collection: Collection) -> None:
    """Compare the objects under a list path. base: the path of the namespace or mount."""
    list_path = base + collection.list_path

    @cache
    def list_folder(store: Store, folder: str) -> frozenset[str]:
        return frozenset(store.list_keys(list_path + folder))

    def describe(store: Store, name: str) -> Data | None:
        folder = name[: name.rfind("/") + 1]
        if name not in list_folder(store, "") and name.removeprefix(folder) not in list_folder(store, folder):
            return None
        return describe_listed(store, base, collection, name)

    comparison.compare(kind, list_path, comparison.walk_both(kind, list_path), describe, base=base)


def describe_listed(store: Store, base: str, collection: Collection, name: str) -> Data | None:
    """Return the compared fields of an object that a collection lists."""
    if not collection.fields:
        return {}
    try:
        data = store.read(base + (collection.read_path or collection.list_path) + name)
    except FailedPrecondition:  # a static role that was never rotated, for which Vault returns an empty password
        data = store.read(base + collection.list_path + name)
    return select(data, *collection.fields)


def _describe_secret(base: str, store: Store, name: str) -> Data | None:
    data = store.read(base + name)
    return None if data is None else {"data": digest(data)}


def _compare_versioned_mount(comparison: Comparison, base: str) -> None:
    """Compare a KV version 2 mount."""

    def describe_config(store: Store, name: str) -> Data | None:
        return select(store.read(base + name), "max_versions", "cas_required")

    def describe_secret(store: Store, name: str) -> Data | None:
        return _describe_versioned_secret(base, store, name)

    comparison.compare("kv configuration", base, ["config"], describe_config)
    comparison.compare("secret", base, comparison.walk_both("secret", f"{base}metadata/"), describe_secret)


def _describe_versioned_secret(base: str, store: Store, name: str) -> Data | None:
    metadata = store.read(f"{base}metadata/{name}")
    properties = select(metadata, "current_version", "max_versions", "cas_required", "custom_metadata")
    if metadata is None or properties is None:
        return None
    for number, version in (metadata.get("versions") or {}).items():
        stored = None if version["destroyed"] else store.read(f"{base}data/{name}", version=int(number))
        data = None if stored is None else stored.get("data")
        properties[f"version {number}"] = version["destroyed"], None if data is None else digest(_round_numbers(data))
    return properties


def _round_numbers(data: Data) -> object:
    """Convert each number to a double, as Vault does when it returns a KV version 2 secret."""
    return json_codec.loads(json_codec.dumps(data), parse_int=float)


def describe_secret_id(role_path: str, store: Store, accessor: str) -> Data | None:
    """Return the limits of a secret ID."""
    data = store.look_up(f"{role_path}/secret-id-accessor/lookup", secret_id_accessor=accessor)
    return unless_expired(select(data, "secret_id_num_uses", "expiration_time", "cidr_list"), "expiration_time")


def describe_lease(namespace: str, mount_path: str, store: Store, name: str) -> Data | None:
    """Return the expiration of a lease."""
    data = store.look_up(f"{namespace}sys/leases/lookup", lease_id=mount_path + name)
    return unless_expired(select(data, "expire_time"), "expire_time")


def unless_expired(properties: Data | None, name: str) -> Data | None:
    """Treat an expired object as missing, because the two stores delete it at different times."""
    expired = properties is not None and properties[name] is not None and properties[name] <= datetime.now(UTC)
    return None if expired else properties
