"""Compares each namespace: its mounts, policies, identities and tokens, and what those tokens may do."""

from functools import partial

from holdfast.client.local_errors import LocalError
from holdfast.client.migration import rules
from holdfast.client.migration.verification.comparison import Comparison, align_common
from holdfast.client.migration.verification.grants import compare_grants
from holdfast.client.migration.verification.mounts import compare_mount
from holdfast.client.migration.verification.objects import Objects, compare_objects
from holdfast.client.migration.verification.stores import Data, Store
from holdfast.common.migration import kinds
from holdfast.common.migration.kinds import ObjectKind
from holdfast.common.migration.properties import select, select_all
from holdfast.proto.errors import PermissionDenied

_BUILT_IN = ("sys/", "identity/", "cubbyhole/")
_ALIAS = ("id", "name", "mount_accessor", "metadata", "custom_metadata")
_TOKEN_IF_SET = ("identity_policies", "entity_id", "expire_time", "bound_cidrs", "role", "meta")
"""Not `period`: Vault omits it also if the token has it from a role."""
_TOKEN_IGNORED = ("ttl", "issue_time", "last_renewal", "last_renewal_time")
"""These follow from the clock and the expiration."""
_IDENTITY_IGNORED = (
    "last_update_time",
    "modify_index",
    "namespace_id",
    "direct_group_ids",
    "inherited_group_ids",
    "parent_group_ids",
)
"""Bookkeeping, and second views of the memberships."""
_MOUNT_IGNORED = (
    "local_aliases",  # the import sets it, and Vault always behaves so
    "config",
    "running_plugin_version",
    "running_sha256",
    "plugin_version",
    "deprecation_status",
    "user_lockout_config",
    "delegated_auth_accessors",
)
"""Nested settings, the state of a running plugin, and a setting that Vault stores but does not return."""

_SYSTEM_TTL_S_MAX = 87600 * 3600
"""The highest TTL that a node's configuration accepts."""

SYSTEM_TTLS = "sys/mounts/cubbyhole/tune"
"""This mount cannot be tuned, so it reports the system's values."""

LOCKED = "cannot be compared while it is locked"

CLUSTER_KINDS = (
    kinds.QUOTAS,
    ObjectKind("sys/quotas/config", "quota configuration"),
    ObjectKind("sys/config/cors", "CORS configuration"),
)
NAMESPACE_KINDS = (kinds.PASSWORD_POLICIES, kinds.MFA_METHODS, kinds.MFA_ENFORCEMENTS, *kinds.OIDC)


def compare_all(comparison: Comparison, own_accessor: str) -> None:
    """Compare all namespaces of two stores. own_accessor: that of the cluster's token, which Vault need not have."""
    for kind in CLUSTER_KINDS:
        compare_objects(comparison, Objects(kind, ""))
    _compare_audit_devices(comparison)
    _compare_system_ttls(comparison)
    _compare_namespace(comparison, "", own_accessor)


def look_up_root_token(store: Store, variable: str) -> Data:
    """Return the properties of a store's token. Raises LocalError unless it is a root token."""
    try:
        token = store.read("auth/token/lookup-self")
    except PermissionDenied:
        raise PermissionDenied(f"the token in {variable} was denied: set it to a valid root token") from None
    if token is None or "root" not in token["policies"]:
        raise LocalError(f"verification reads every secret and token, so {variable} must be a root token.")
    return token


def _compare_audit_devices(comparison: Comparison) -> None:
    """Check that each of Vault's audit devices has a counterpart. The cluster may have further devices."""
    devices, enabled = (store.read("sys/audit") or {} for store in (comparison.source, comparison.target))

    def describe(store: Store, path: str) -> Data | None:
        return {} if store is comparison.source or rules.audit_path(path) in enabled else None

    comparison.compare("audit device", "", devices, describe)


def _compare_system_ttls(comparison: Comparison) -> None:
    """Compare the effective TTLs that mounts inherit. They are in the server's configuration, and in no snapshot."""
    source, target = (store.read(SYSTEM_TTLS) or {} for store in (comparison.source, comparison.target))
    for name in rules.TTLS:
        if not (source.get(name) and target.get(name)):
            comparison.fail("server setting", name, "cannot be compared: sys/mounts/cubbyhole/tune does not report it")
        elif target[name] != (wanted_s := min(source[name], _SYSTEM_TTL_S_MAX)):
            problem = f"is {source[name]}s in Vault and {target[name]}s in Holdfast: set it to {wanted_s}s on each node"
            comparison.fail("server setting", name, problem)


def _compare_namespace(comparison: Comparison, namespace: str, own_accessor: str) -> None:
    policies = comparison.walk_both("policy", f"{namespace}sys/policies/acl/")
    comparison.compare("policy", namespace, policies, partial(describe_policy, namespace))
    for object_kind in NAMESPACE_KINDS:
        compare_objects(comparison, Objects(object_kind, namespace))
    merged_into: dict[str, str] = {}
    for kind, describe in (("entity", partial(describe_entity, merged_into)), ("group", describe_group)):
        path = f"{namespace}identity/{kind}/id/"
        comparison.compare(kind, path, comparison.walk_both(kind, path), partial(describe, path), align=align_common)
    _compare_tokens(comparison, namespace, own_accessor, merged_into)
    _compare_mounts(comparison, namespace)
    children = {store: list_namespaces(store, namespace) for store in (comparison.source, comparison.target)}
    names = sorted({name for listed in children.values() for name in listed})
    comparison.compare("namespace", namespace, names, lambda store, name: {} if name in children[store] else None)
    for name in names:
        if all(name in listed for listed in children.values()):
            if is_locked(comparison.target, namespace, name):
                comparison.fail("namespace", namespace + name, LOCKED)
            else:
                _compare_namespace(comparison, namespace + name, own_accessor)


def is_locked(store: Store, namespace: str, child: str) -> bool:
    """Return whether a child of a namespace is locked."""
    return bool((store.read(f"{namespace}sys/namespaces/{child[:-1]}") or {}).get("locked"))


def list_namespaces(store: Store, namespace: str) -> list[str]:
    """Return the names of a namespace's children, with trailing slashes."""
    return [f"{name.removesuffix('/')}/" for name in store.list_keys(f"{namespace}sys/namespaces/")]


def _compare_mounts(comparison: Comparison, namespace: str) -> None:
    source, target = (read_mounts(store, namespace) for store in (comparison.source, comparison.target))

    def describe(store: Store, path: str) -> Data | None:
        return describe_mount((source if store is comparison.source else target).get(path))

    comparison.compare("mount", namespace, sorted({*source, *target}), describe, align=align_common)
    for path in sorted(source.keys() & target.keys()):
        compare_mount(comparison, namespace, path, target[path])


def describe_mount(entry: Data | None) -> Data | None:
    """Return the compared properties of an entry of `read_mounts`."""
    if not entry:
        return None
    type_ = (entry.get("type_alias") or entry["type"]).removeprefix("ns_")
    fields = {**rules.TUNING, **entry, **entry["config"], "type": type_}
    if type_ == "token":  # the import notes that its other settings do not apply
        return select(fields, "accessor", "type", *rules.TTLS)
    if type_ in rules.WITH_LOCKOUT:
        lockout = fields.get("user_lockout_config") or {}
        for name, default in {**rules.DEFAULT_LOCKOUT, "lockout_disable": False}.items():
            fields[f"user_{name}"] = lockout.get(f"user_{name}") or default
    options = dict(entry.get("options") or {})
    if options.pop("version", None) == "2" and rules.mount_type(entry) == "kv":  # no other version has an effect
        options["version"] = "2"
    fields["listing_visibility"] = fields["listing_visibility"] or "hidden"
    return select_all(
        fields | {"options": options}, ignored=_MOUNT_IGNORED, optional=("seal_wrap", "external_entropy_access")
    )


def read_mounts(store: Store, namespace: str) -> dict[str, Data]:
    """Return the secrets engines and auth methods by path, without those that every Vault has."""
    engines, methods = (store.read(f"{namespace}sys/{table}") or {} for table in ("mounts", "auth"))
    mounts = {**engines, **{f"auth/{path}": entry for path, entry in methods.items()}}
    return {
        path: entry for path, entry in mounts.items() if path not in _BUILT_IN and entry["type"] != "agent_registry"
    }


def describe_policy(namespace: str, store: Store, name: str) -> Data | None:
    """Return the text of an ACL policy."""
    return {} if name == "root" else select(store.read(f"{namespace}sys/policies/acl/{name}"), "policy")


def describe_entity(merged_into: dict[str, str], path: str, store: Store, entity_id: str) -> Data | None:
    """Describe everything from which the capabilities of an entity's future tokens follow.

    merged_into: receives this entity's ID for each entity that was merged into it.
    """
    entity = store.read(path + entity_id)
    properties = select_all(entity, ignored=_IDENTITY_IGNORED, optional=["merged_entity_ids"])
    if entity is None or properties is None:
        return None
    merged_into.update(dict.fromkeys(properties["merged_entity_ids"] or (), entity_id))
    return {**properties, "aliases": {alias["id"]: select(alias, *_ALIAS) for alias in entity.get("aliases") or ()}}


def describe_group(path: str, store: Store, group_id: str) -> Data | None:
    """Return a group's policies, members and alias."""
    group = store.read(path + group_id)
    properties = select_all(group, ignored=_IDENTITY_IGNORED)
    if group is None or properties is None:
        return None
    return {**properties, "alias": select(group.get("alias") or None, "id", "name", "mount_accessor")}


def _compare_tokens(comparison: Comparison, namespace: str, own_accessor: str, merged_into: Data) -> None:
    """Compare every token, and then the capabilities of one token for each combination of policies and entity."""
    in_vault: dict[str, Data] = {}
    samples: dict[object, str] = {}

    def describe_token(store: Store, accessor: str) -> Data | None:
        data = store.look_up(f"{namespace}auth/token/lookup-accessor", accessor=accessor)
        token = select_all(data, ignored=_TOKEN_IGNORED, optional=_TOKEN_IF_SET)
        if token is None or (token["num_uses"] or 0) < 0:  # Vault marks a token that it is revoking in this way
            return None
        token["entity_id"] = merged_into.get(token["entity_id"], token["entity_id"])
        if store is comparison.source:
            in_vault[accessor] = token
        elif accessor in in_vault:
            samples.setdefault((in_vault[accessor]["policies"], in_vault[accessor]["entity_id"]), accessor)
        return token

    listed = comparison.walk_both("token", f"{namespace}auth/token/accessors/")
    is_own_imported = comparison.source.look_up("auth/token/lookup-accessor", accessor=own_accessor) is not None
    accessors = (accessor for accessor in listed if accessor != own_accessor or is_own_imported)
    comparison.compare("token", namespace, accessors, describe_token, align=align_common)
    compare_grants(comparison, namespace, {accessor: in_vault[accessor] for accessor in samples.values()})
