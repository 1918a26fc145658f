"""Reads Vault's policies, and the users and roles of the auth methods that can be migrated.

Passwords are hashed and secret IDs are not readable, so users and roles are copied without them and the report says how
to set them.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from holdfast.client.migration.model import Document, Inventory, LeftOut
from holdfast.proto.errors import NotFound, PermissionDenied

if TYPE_CHECKING:
    from holdfast.client.migration.vault_api import VaultApi

_BUILT_IN = frozenset({"root", "default"})
"""Built-in policies, which are not copied. The content of `default` depends on the product."""


def read(api: VaultApi, namespace: str, inventory: Inventory) -> None:
    """Add a namespace's policies and auth methods to the inventory. `namespace` is "" or ends with a slash."""
    with inventory.record_refusal(f"{namespace}sys/policies/acl"):
        inventory.documents += _policies(api, namespace)
    methods: dict[str, Any] = {}
    with inventory.record_refusal(f"{namespace}sys/auth"):
        methods = api.read(f"{namespace}sys/auth")
    for path, method in sorted(methods.items()):
        if not isinstance(method, Mapping) or method.get("type") in ("token", "ns_token"):
            continue
        place, type_ = f"{namespace}auth/{path}", str(method.get("type"))
        if type_ not in _METHODS:
            inventory.left_out.append(
                LeftOut(place, f"the auth method {type_} is not copied: configure a login for its users in the target")
            )
            continue
        mount_data: dict[str, Any] = {"type": type_, "description": method.get("description") or ""}
        if config := _settings(method.get("config") or {}):
            mount_data["config"] = config
        if type_ == "approle" and config.pop("user_lockout_config", None):
            inventory.left_out.append(
                LeftOut(place, "AppRole has no user lockout: limit its logins with a rate limit quota instead")
            )
        inventory.documents.append(
            Document("auth method", place, f"{namespace}sys/auth/{path.rstrip('/')}", mount_data)
        )
        with inventory.record_refusal(place):
            members = list(_METHODS[type_](api, place))
            inventory.documents += members
            if members:
                inventory.left_out.append(LeftOut(place, _SECRETS[type_].format(place)))


def _settings(config: Mapping[str, Any]) -> dict[str, Any]:
    """Return the tuning parameters of an auth method that limit its tokens and logins."""
    settings = _non_empty({name: config.get(name) for name in ("default_lease_ttl", "max_lease_ttl")})
    if config.get("token_type") not in (None, "", "default-service"):
        settings["token_type"] = config["token_type"]
    if lockout := _non_empty(config.get("user_lockout_config") or {}):
        settings["user_lockout_config"] = {name.removeprefix("user_"): value for name, value in lockout.items()}
    return settings


def _policies(api: VaultApi, namespace: str) -> Iterator[Document]:
    for name in api.names(f"{namespace}sys/policies/acl"):
        if name not in _BUILT_IN:
            path = f"{namespace}sys/policies/acl/{name}"
            yield Document(
                "policy", f"{namespace}{name}", path, {"policy": api.read(path).get("policy", "")}, ("policy",)
            )


def _users(api: VaultApi, mount: str) -> Iterator[Document]:
    for name in api.names(f"{mount}users"):
        path = f"{mount}users/{name}"
        data = _non_empty(api.read(path))
        yield Document("user", path, path, data, tuple(data))


def _roles(api: VaultApi, mount: str) -> Iterator[Document]:
    for name in api.names(f"{mount}role"):
        path = f"{mount}role/{name}"
        data = _non_empty(api.read(path))
        with contextlib.suppress(NotFound, PermissionDenied):  # otherwise it gets a new role ID
            data |= api.read(f"{path}/role-id")
        yield Document("role", path, path, data, tuple(data), f"{path}/role-id" if "role_id" in data else "")


_METHODS = {"userpass": _users, "approle": _roles}

_SECRETS = {
    "userpass": "passwords cannot be read: set each with `holdfast write {}users/NAME password=-`",
    "approle": "secret ids cannot be read: generate new ones with `holdfast write -f {}role/NAME/secret-id`",
}


def _non_empty(data: Mapping[str, Any]) -> dict[str, Any]:
    """Drop empty fields, which equal the target's defaults. `bind_secret_id` is kept, because it defaults to true."""
    return {name: value for name, value in data.items() if value or name == "bind_secret_id"}
