"""What a replay needs to know about the cluster beforehand: its mounts and roles, and the hashes that it can match."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from holdfast.client.migration.replay.dry_run import hash_values
from holdfast.client.migration.replay.roles import role_folders
from holdfast.client.migration.replay.sizes import SizeLimits
from holdfast.proto.errors import NamespaceLocked, NotFound

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_BUILT_IN = ("sys/", "identity/", "cubbyhole/")
_QUOTED = re.compile(r'"([^"\\\n]{1,256})"')
_NUMBER = re.compile(r"-?\b[0-9]+(?:\.[0-9]+)?\b")
"""Vault hashes the number 1 like the string "1", but a policy tells them apart, so such a hash is not matched."""

_METADATA_KEY = re.compile(r"identity\.entity\.aliases\.[^.]+\.metadata\.(.+?)\s*\}\}")

UNSET_VALUES = ("", "0", "0s", "false")
_COMMON_VALUES = (*UNSET_VALUES, "true", "default", "user", "host")
"""Values that decide whether a request is rejected: those that often mean "not requested", and SSH's `cert_type`."""


@dataclass
class Inventory:
    """The cluster's content. Paths begin with their namespace."""

    mounts: dict[str, str] = field(default_factory=dict)
    """The type of each mount."""
    mount_accessors: set[str] = field(default_factory=set)
    roles: set[str] = field(default_factory=set)
    """The path of each role, user and named key."""
    accessors: dict[str, str] = field(default_factory=dict, repr=False)
    """The accessor of each token, by its hashes and by itself."""
    values: dict[str, str] = field(default_factory=dict, repr=False)
    """By their hashes: the accessors, and the strings with which a policy may compare a parameter."""
    metadata_keys: set[str] = field(default_factory=set)
    """The keys of alias metadata that policy templates use."""
    has_network_rules: bool = False
    limits: SizeLimits | None = None
    """None if the sizes of requests are not checked."""


def read_inventory(client: Client) -> Inventory:
    """Read all namespaces that are not locked."""
    inventory, accessors, values, numbers = Inventory(), set[str](), set(_COMMON_VALUES), set[str]()
    namespaces = [""]
    for namespace in namespaces:
        try:
            namespaces += [namespace + child for child in _list(client, f"{namespace}sys/namespaces")]
        except NamespaceLocked:
            continue
        _read_mounts(client, namespace, inventory)
        accessors.update(_list(client, f"{namespace}auth/token/accessors"))
        inventory.has_network_rules |= bool(_read(client, f"{namespace}sys/network-rules")["rules"])
        for name in set(_list(client, f"{namespace}sys/policies/acl")) - {"root"}:
            text = _read(client, f"{namespace}sys/policies/acl/{name}").get("policy", "")
            inventory.metadata_keys.update(_METADATA_KEY.findall(text))
            if "_parameters" in text:
                values.update(_QUOTED.findall(text))
                numbers.update(_NUMBER.findall(text))
    hashed_accessors = hash_values(client, accessors)
    inventory.accessors = hashed_accessors | {accessor: accessor for accessor in accessors}
    inventory.values = hashed_accessors | hash_values(client, values - numbers)
    return inventory


def _read_mounts(client: Client, namespace: str, inventory: Inventory) -> None:
    for table, prefix in (("sys/mounts", ""), ("sys/auth", "auth/")):
        for path, mount in _read(client, namespace + table).items():
            if prefix + path in _BUILT_IN:
                continue
            mount_path, mount_type = namespace + prefix + path, prefix + mount["type"].removeprefix("ns_")
            inventory.mounts[mount_path] = mount_type
            inventory.mount_accessors.add(mount["accessor"])
            for folder in role_folders(mount_type):
                inventory.roles.update(f"{mount_path}{folder}/{name}" for name in _list(client, mount_path + folder))


def _read(client: Client, path: str) -> Mapping[str, Any]:
    return client.logical.read(path).data or {}


def _list(client: Client, path: str) -> Iterator[str]:
    try:
        yield from (client.logical.list(path).data or {}).get("keys") or ()
    except NotFound:
        return
