"""Reads Vault's auth methods: their mounts, tuning, configuration, users and roles."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from holdfast.client.migration.model import Document, Inventory, Listing
from holdfast.client.migration.vault_api import VaultApi
from holdfast.client.migration.vault_objects import (
    as_grants,
    mount_flags,
    read_collection,
    to_document,
    tuning_parameters,
)

_JWT_KEY_SOURCES = ("jwks_url", "jwt_validation_pubkeys", "oidc_discovery_url")

_DEFAULT_LOCKOUT = {
    "lockout_threshold": 5,
    "lockout_duration": 900,
    "lockout_counter_reset_duration": 900,
    "lockout_disable": False,
}
"""The lockout parameters and their defaults. A tuning response has them with the prefix `user_`."""


@dataclass(frozen=True)
class AuthMount:
    """An auth method in the source. `path` is the full path with a trailing slash, such as `team/auth/jwt/`."""

    path: str
    type: str
    copied: bool


def read(api: VaultApi, namespace: str, inventory: Inventory) -> dict[str, AuthMount]:
    """Add a namespace's auth methods to the inventory, and return them by accessor."""
    table: dict[str, Any] = {}
    with inventory.record_denial(f"{namespace}sys/auth"):
        table = api.read(f"{namespace}sys/auth")
        inventory.listings.append(
            Listing(
                "auth method",
                f"{namespace}sys/auth",
                frozenset(table),
                f"{namespace}auth/",
                removable=False,
                table=True,
            )
        )
    mounts = {}
    for path, method in sorted(table.items()):
        if not isinstance(method, Mapping):
            continue
        place, type_ = f"{namespace}auth/{path}", str(method.get("type")).removeprefix("ns_")
        mount = AuthMount(place, type_, copied=type_ in _READERS and not inventory.excludes(place.rstrip("/")))
        mounts[method["accessor"]] = mount
        if not mount.copied:
            inventory.leave_out(
                place, f"the auth method {type_} is not copied: configure a login for its users in the target"
            )
            continue
        mount_path = f"{namespace}sys/auth/{path.rstrip('/')}"
        inventory.documents.append(_mount(mount, mount_path, method))
        with inventory.record_denial(place):
            inventory.documents.append(_tuning(api, mount, f"{mount_path}/tune"))
            inventory.documents += as_grants(_READERS[type_](api, place, inventory))
    return mounts


def _mount(mount: AuthMount, path: str, method: Mapping[str, Any]) -> Document:
    return Document(
        "auth method",
        mount.path,
        path,
        {"type": mount.type, "description": method.get("description") or "", "local": bool(method.get("local"))}
        | mount_flags(method),
        () if mount.type == "token" else ("type", "local"),
        source_id=method["accessor"],
        id_field="accessor",
        guards=(mount.path,),
    )


def _tuning(api: VaultApi, mount: AuthMount, path: str) -> Document:
    """Return a mount's effective tuning, which includes the TTL limits in the Vault server's configuration."""

    def select(response: Mapping[str, Any], _wanted: Mapping[str, Any]) -> dict[str, Any]:
        if mount.type == "approle" and "user_lockout_threshold" not in response:
            response = {**response, "user_lockout_disable": True}  # the default in Holdfast, unlike in Vault
        return _tuning_parameters(response)

    data = _tuning_parameters(api.read(path))
    if mount.type == "token":
        del data["token_type"]
    if mount.type not in ("userpass", "ldap", "approle"):
        del data["user_lockout_config"]
    return Document(
        "auth tuning",
        f"{mount.path}tune",
        path,
        data,
        tuple(data),
        select=select,
        initial=select({}, data),
        guards=(mount.path,),
    )


def _tuning_parameters(response: Mapping[str, Any]) -> dict[str, Any]:
    """Convert an auth method's tuning response to the parameters that set it."""
    return {
        **tuning_parameters(response),
        "token_type": response.get("token_type") or "default-service",
        "user_lockout_config": {
            name: response.get(f"user_{name}") or value for name, value in _DEFAULT_LOCKOUT.items()
        },
    }


def _token(api: VaultApi, mount: str, inventory: Inventory) -> list[Document]:
    return read_collection(api, "role", f"{mount}roles", inventory, ignored=("name",))


def _userpass(api: VaultApi, mount: str, inventory: Inventory) -> list[Document]:
    if users := read_collection(api, "user", f"{mount}users", inventory):
        inventory.leave_out(
            mount, f"passwords cannot be read: set each with `holdfast write {mount}users/NAME password=-`"
        )
    return users


def _approle(api: VaultApi, mount: str, inventory: Inventory) -> list[Document]:
    """Return the roles with their role IDs. Entity aliases name the role ID, so a role is never copied without it."""
    roles = []
    for role in read_collection(api, "role", f"{mount}role", inventory):
        data = {**role.data, **api.read(f"{role.path}/role-id")}
        roles.append(replace(role, data=data, compared=tuple(data), also_read=f"{role.path}/role-id"))
    if roles:
        inventory.leave_out(
            mount, f"secret ids cannot be read: generate new ones with `holdfast write -f {mount}role/NAME/secret-id`"
        )
    return roles


def _jwt(api: VaultApi, mount: str, inventory: Inventory) -> list[Document]:
    path = f"{mount}config"
    config = api.read_optional(path)
    roles = read_collection(api, "role", f"{mount}role", inventory, ignored=("verbose_oidc_logging",))
    if config.get("oidc_client_id"):
        inventory.leave_out(path, "oidc_client_secret cannot be read: write the configuration again")
        return roles
    return [_config(path, config, _JWT_KEY_SOURCES), *roles] if config else roles


def _kubernetes(api: VaultApi, mount: str, inventory: Inventory) -> list[Document]:
    path = f"{mount}config"
    config = api.read_optional(path)
    roles = read_collection(api, "role", f"{mount}role", inventory)
    if config.get("token_reviewer_jwt_set"):
        inventory.leave_out(path, "token_reviewer_jwt cannot be read: write the configuration again")
        return roles
    return [_config(path, config, ("kubernetes_host",)), *roles] if config else roles


def _config(path: str, config: Mapping[str, Any], required: Sequence[str]) -> Document:
    """Return an auth method's configuration. A target with none of the `required` fields is not configured yet."""

    def select(response: Mapping[str, Any], _wanted: Mapping[str, Any]) -> Mapping[str, Any] | None:
        return response if any(response.get(name) for name in required) else None

    return replace(to_document("auth config", path, config, ("token_reviewer_jwt_set",)), select=select)


def _cert(api: VaultApi, mount: str, inventory: Inventory) -> list[Document]:
    """Return the certificate roles, which are withheld until the target has the CRLs that Vault does not return."""
    config = api.read_optional(f"{mount}config")
    if config.get("disable_binding") or config.get("enable_identity_alias_metadata"):
        inventory.leave_out(f"{mount}config", "the configuration is not copied: write it again")
    inventory.documents += [
        Document("CRL", path, path, {}, guards=(mount,), unsupported=f"Vault does not return CRLs: upload it to {path}")
        for path in (f"{mount}crls/{name}" for name in api.names(f"{mount}crls"))
    ]
    return read_collection(api, "role", f"{mount}certs", inventory, ignored=("ocsp_max_retries",))


def _ldap(api: VaultApi, mount: str, inventory: Inventory) -> list[Document]:
    inventory.leave_out(
        f"{mount}config", "bindpass cannot be read: write the configuration again, with its token limits"
    )
    groups = read_collection(api, "LDAP group", f"{mount}groups", inventory)
    return groups + read_collection(api, "user", f"{mount}users", inventory)


def _mount_only(_api: VaultApi, mount: str, inventory: Inventory) -> list[Document]:
    inventory.leave_out(
        mount, "only the mount, its tuning and its aliases are copied: write its configuration and roles"
    )
    return []


_READERS: Mapping[str, Callable[[VaultApi, str, Inventory], list[Document]]] = {
    "token": _token,
    "userpass": _userpass,
    "approle": _approle,
    "jwt": _jwt,
    "oidc": _jwt,
    "kubernetes": _kubernetes,
    "cert": _cert,
    "ldap": _ldap,
    **dict.fromkeys(("aws", "azure", "gcp", "github", "kerberos", "radius"), _mount_only),
}
"""For each type of auth method that Holdfast has, the function that returns its configuration, users and roles."""
