"""Compares the contents of secrets engines and auth methods."""

from datetime import UTC, datetime
from functools import partial

from holdfast.client.migration.verification.comparison import Comparison, align_common
from holdfast.client.migration.verification.objects import compare_objects, find_objects
from holdfast.client.migration.verification.stores import Data, Store
from holdfast.common import json_codec
from holdfast.common.migration.properties import digest, select, select_all


def compare_mount(comparison: Comparison, namespace: str, path: str, entry: Data) -> None:
    """Compare what a mount holds. entry: the mount's entry in the cluster's `sys/mounts` or `sys/auth`."""
    base, is_auth = namespace + path, path.startswith("auth/")
    for objects in find_objects(namespace, path, entry["type"]):
        compare_objects(comparison, objects)
    if is_auth and entry["type"] == "approle":
        in_source, in_target = (store.list_keys(f"{base}role/") for store in (comparison.source, comparison.target))
        for role in sorted(set(in_source).intersection(in_target)):
            accessors = comparison.walk_both("secret ID", prefix := f"{base}role/{role}/secret-id/")
            comparison.compare(
                "secret ID", prefix, accessors, partial(describe_secret_id, f"{base}role/{role}"), align=align_common
            )
    elif entry["type"] == "kv" and (entry.get("options") or {}).get("version", "2") == "2":
        _compare_versioned_mount(comparison, base)
    elif entry["type"] == "kv":
        comparison.compare("secret", base, comparison.walk_both("secret", base), partial(_describe_secret, base))
    elif not is_auth:
        leases = comparison.walk_both("lease", f"{namespace}sys/leases/lookup/{path}")
        comparison.compare("lease", base, leases, partial(describe_lease, namespace, path))


def _describe_secret(base: str, store: Store, name: str) -> Data | None:
    data = store.read(base + name)
    return None if data is None else {"data": digest(data)}


def _compare_versioned_mount(comparison: Comparison, base: str) -> None:
    """Compare a KV version 2 mount."""

    def describe_config(store: Store, name: str) -> Data | None:
        return select_all(store.read(base + name), ignored=())

    # A mount that disables the automatic deletion of versions overrides the setting of its secrets.
    is_overridden = str((comparison.source.read(f"{base}config") or {}).get("delete_version_after")).startswith("-")

    def describe_secret(store: Store, name: str) -> Data | None:
        secret = _describe_versioned_secret(base, store, name)
        return {**secret, "delete_version_after": None} if secret and is_overridden else secret

    comparison.compare("kv configuration", base, ["config"], describe_config, align=align_common)
    comparison.compare("secret", base, comparison.walk_both("secret", f"{base}metadata/"), describe_secret)


def _describe_versioned_secret(base: str, store: Store, name: str) -> Data | None:
    metadata = store.read(f"{base}metadata/{name}")
    properties = select(
        metadata, "current_version", "max_versions", "cas_required", "custom_metadata", "delete_version_after"
    )
    if metadata is None or properties is None:
        return None
    properties["delete_version_after"] = properties["delete_version_after"] or "0s"  # Vault 1.1 omits it
    for number, version in (metadata.get("versions") or {}).items():
        stored = None if version["destroyed"] else store.read(f"{base}data/{name}", version=int(number))
        data = None if stored is None else stored.get("data")
        properties[f"version {number}"] = version["destroyed"], None if data is None else digest(_round_numbers(data))
    return properties


def _round_numbers(data: Data) -> object:
    """Convert each number to a double, as Vault does when it returns a KV version 2 secret."""
    return json_codec.loads(json_codec.dumps(data), parse_int=float)


def describe_secret_id(role_path: str, store: Store, accessor: str) -> Data | None:
    """Return the properties of a secret ID."""
    data = store.look_up(f"{role_path}/secret-id-accessor/lookup", secret_id_accessor=accessor)
    ignored = ("last_updated_time", "secret_id_ttl")  # the expiration is compared instead
    return unless_expired(select_all(data, ignored=ignored, optional=["expiration_time"]), "expiration_time")


def describe_lease(namespace: str, mount_path: str, store: Store, name: str) -> Data | None:
    """Return the expiration of a lease."""
    data = store.look_up(f"{namespace}sys/leases/lookup", lease_id=mount_path + name)
    return unless_expired(select(data, "expire_time"), "expire_time")


def unless_expired(properties: Data | None, name: str) -> Data | None:
    """Treat an expired object as missing, because the two stores delete it at different times."""
    expired = properties is not None and properties[name] is not None and properties[name] <= datetime.now(UTC)
    return None if expired else properties
