"""Mounts that rely on the node's cloud identity or on a fetched CRL, and external groups without a source."""

import ipaddress
from collections.abc import Callable, Iterator, Mapping
from enum import Enum, auto
from urllib.parse import urlsplit

from holdfast.common.database_drivers import DRIVERS
from holdfast.common.migration.inventory import Inventory, Mount
from holdfast.common.migration.stricter.difference import Difference


class IdentityUse(Enum):
    """Whether a mount uses the node's cloud identity."""

    NO = auto()
    POSSIBLE = auto()
    """Reads omit the secret that would tell."""
    YES = auto()


def find_identity_users(inventory: Inventory) -> Iterator[tuple[Mount, IdentityUse]]:
    """Yield the mounts outside the root namespace that use the node's cloud identity, or possibly do."""
    for mount in inventory.mounts(*_IN_EVERY_MODE, *_IN_VAULT_MODE):
        if not mount.namespace:
            continue
        if mount.type in _IN_VAULT_MODE and not inventory.read("sys/config/vault-mode").get("enabled", True):
            continue
        gaps = len(inventory.gaps)
        use = {**_IN_EVERY_MODE, **_IN_VAULT_MODE}[mount.type](inventory, mount.path)
        if use is not IdentityUse.NO:  # what could not be read looks like a configuration without credentials
            yield mount, use if len(inventory.gaps) == gaps else IdentityUse.POSSIBLE


def find_plugin_users(inventory: Inventory) -> Iterator[tuple[Mount, str]]:
    """Yield the mounts and database connections outside the root namespace that have a binary plugin, with paths."""
    mounts = [mount for mount in inventory.mounts() if mount.namespace]
    entries = inventory.read("sys/plugins/catalog").get("detailed", ()) if mounts else ()
    plugins = {(one["type"], one["name"]) for one in entries if one.get("sha256")}
    for mount in mounts:
        plugin = "auth" if mount.type.startswith("auth/") else "secret", mount.type.removeprefix("auth/")
        # Only Vault's form of an entry has the version. A rollback reads that form, and has no catalog.
        if plugin in plugins or "+builtin" not in mount.entry.get("running_plugin_version", "+builtin"):
            yield mount, mount.path
        elif mount.type == "database":
            for path, config in inventory.objects(f"{mount.path}config/"):
                if config and (config.get("plugin_version") or config.get("plugin_name") not in DRIVERS):
                    yield mount, path


def _judge(*, is_used: object) -> IdentityUse:
    return IdentityUse.YES if is_used else IdentityUse.NO


def _has_objects(inventory: Inventory, path: str, *folders: str) -> bool:
    return any(inventory.read(path + folder).get("keys") for folder in folders)


def _judge_aws(inventory: Inventory, path: str) -> IdentityUse:
    has_key = inventory.read(f"{path}config/root").get("access_key")
    return _judge(is_used=not has_key and _has_objects(inventory, path, "roles/", "static-roles/"))


def _judge_gcp(inventory: Inventory, path: str) -> IdentityUse:
    has_key = inventory.read(f"{path}config").get("service_account_email")
    folders = ("rolesets/", "static-accounts/", "impersonated-accounts/")
    return _judge(is_used=not has_key and _has_objects(inventory, path, *folders))


def _judge_kubernetes(inventory: Inventory, path: str) -> IdentityUse:
    config = inventory.read(f"{path}config")
    if not config or config.get("disable_local_ca_jwt") or not _is_in_cluster(config.get("kubernetes_host", "")):
        return IdentityUse.NO
    findings = inventory.read("sys/diagnostics").get("findings")
    if findings is None:
        return IdentityUse.POSSIBLE
    return _judge(is_used=any(one["path"] == f"{path}config" and "own pod" in one["problem"] for one in findings))


def _judge_aws_logins(inventory: Inventory, path: str) -> IdentityUse:
    if inventory.read(f"{path}config/client").get("access_key"):
        return IdentityUse.NO
    roles = (role for _, role in inventory.objects(f"{path}role/"))
    return _judge(is_used=any(map(_needs_aws_lookups, roles)))


def _needs_aws_lookups(role: Mapping[str, object]) -> bool:
    has_wildcard = "*" in str(role.get("bound_iam_principal_arn", ""))
    is_instance = role.get("auth_type") == "ec2" or role.get("inferred_entity_type")
    return bool(is_instance or has_wildcard or role.get("resolve_aws_unique_ids"))


def _judge_azure_logins(inventory: Inventory, path: str) -> IdentityUse:
    config = inventory.read(f"{path}config")
    roles = (role for _, role in inventory.objects(f"{path}role/"))
    has_lookups = any(role.get("bound_locations") or role.get("bound_scale_sets") for role in roles)
    if config.get("resource_manager_url") or not has_lookups:
        return IdentityUse.NO
    return IdentityUse.POSSIBLE if config.get("client_id") else IdentityUse.YES


def _judge_gcp_logins(inventory: Inventory, path: str) -> IdentityUse:
    config = inventory.read(f"{path}config")
    is_keyless = not (config.get("client_email") or config.get("custom_endpoint"))
    return _judge(is_used=is_keyless and _has_objects(inventory, path, "role/"))


def _judge_jwt_logins(inventory: Inventory, path: str) -> IdentityUse:
    options = inventory.read(f"{path}config").get("provider_config") or {}
    if options.get("provider") != "gsuite" or not (options.get("fetch_groups") or options.get("fetch_user_info")):
        return IdentityUse.NO
    return IdentityUse.YES if options.get("impersonate_principal") else IdentityUse.POSSIBLE


def _judge_kubernetes_logins(inventory: Inventory, path: str) -> IdentityUse:
    config = inventory.read(f"{path}config")
    has_reviewer = config.get("token_reviewer_jwt_set") or config.get("disable_local_ca_jwt")
    return _judge(is_used=config and not has_reviewer and _is_in_cluster(config.get("kubernetes_host", "")))


def _is_in_cluster(url: str) -> bool:
    """Return whether a URL looks like the API server of the node's own pod, which is the default."""
    try:
        parts = urlsplit(url)
        if not url or f"{parts.hostname}.".startswith(("kubernetes.default.", "kubernetes.")):
            return True
        return parts.port in (None, 443) and not ipaddress.ip_address(parts.hostname or "").is_loopback
    except ValueError:
        return False


type _Judges = Mapping[str, Callable[[Inventory, str], IdentityUse]]

_IN_EVERY_MODE: _Judges = {
    "aws": _judge_aws,
    "kubernetes": _judge_kubernetes,
    "auth/kubernetes": _judge_kubernetes_logins,
}
_IN_VAULT_MODE: _Judges = {
    "gcp": _judge_gcp,
    "auth/aws": _judge_aws_logins,
    "auth/azure": _judge_azure_logins,
    "auth/gcp": _judge_gcp_logins,
    "auth/jwt": _judge_jwt_logins,
    "auth/oidc": _judge_jwt_logins,
}


def _find_keyless_mounts(inventory: Inventory) -> Iterator[str]:
    for mount, use in find_identity_users(inventory):
        yield mount.path if use is IdentityUse.YES else f"{mount.path}: unless it has its own credentials"


def _find_plugins_in_namespaces(inventory: Inventory) -> Iterator[str]:
    return (path for _, path in find_plugin_users(inventory))


def _find_fetched_crls(inventory: Inventory) -> Iterator[str]:
    for mount in inventory.mounts("auth/cert"):
        for path, crl in inventory.objects(f"{mount.path}crls/"):
            if crl.get("cdp") and crl.get("fail_open") is not False:
                yield path


def _find_groups_without_source(inventory: Inventory) -> Iterator[str]:
    for namespace in inventory.namespaces():
        accessors = {mount.entry.get("accessor") for mount in inventory.mounts() if mount.namespace == namespace}
        listed = inventory.read(f"{namespace}identity/group/id/")
        for id_ in listed.get("keys", ()):
            alias = (listed.get("key_info") or {}).get(id_, {}).get("alias")
            if alias and alias.get("mount_accessor") in accessors:
                continue
            group = inventory.read(f"{namespace}identity/group/id/{id_}")
            if group.get("type") == "external" and group.get("member_entity_ids"):
                yield f"{namespace}identity/group/name/{group['name']}"


DIFFERENCES = (
    Difference(
        "cloud identity",
        _find_keyless_mounts,
        "These mounts use the node's cloud identity only if cloud_identity_namespaces in node.yaml lists their"
        " namespace: list it, or give them their own credentials.",
        "Vault lets every namespace use the node's cloud identity.",
    ),
    Difference(
        "plugins in namespaces",
        _find_plugins_in_namespaces,
        "These binary plugins can act with the node's cloud identity, so they only revoke their leases unless"
        " cloud_identity_namespaces in node.yaml lists their namespace: list it, or use them in the root namespace.",
        "Vault runs binary plugins in every namespace, where they can use the node's cloud identity.",
    ),
    Difference(
        "overdue CRLs",
        _find_fetched_crls,
        "These CRLs reject their CA's logins 24 hours after their next update time: keep their URLs working, or write"
        " them with fail_open=true.",
        "Vault admits logins however old these CRLs are.",
    ),
    Difference(
        "external groups",
        _find_groups_without_source,
        "These groups have no alias, or one of a disabled auth method, so they deny but grant nothing: give them an"
        " alias, and let their members log in.",
        "Vault keeps granting the policies of these groups to their members.",
    ),
)
