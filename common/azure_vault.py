"""The state of an Azure vault, as a node reports it at `sys/azure-vault` and `holdfast azure-vault` reads it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, Literal

PATH = "sys/azure-vault"
ROLE_PREFIX = "key-vault-"
DAY_S = 86_400
RETENTION_DAYS_MIN = 7
RETENTION_DAYS_MAX = 90

Kind = Literal["secrets", "keys", "certificates"]
ENGINES: Mapping[Kind, str] = {"secrets": "kv", "keys": "transit", "certificates": "pki"}


@dataclass(frozen=True, kw_only=True)
class VaultMount:
    """One of a vault's three mounts."""

    kind: Kind
    path: str
    state: Literal["missing", "unsuitable", "unused", "unmanaged", "managed"] = "missing"
    """An unused mount was created by initialization. Only a managed one enforces a vault's guarantees."""
    retention_s: int = 0
    purge_protection: bool = False
    rule: str = ""
    """The name of the network rule whose path is the mount, if there is one. The next three fields describe it."""
    rule_description: str = ""
    enforced_cidrs: Sequence[str] | None = None
    staged_cidrs: Sequence[str] | None = None
    broader_cidrs: Sequence[str] | None = None
    """What another rule of the namespace enforces for the mount, unless the mount's own rule is enforced."""

    @property
    def is_usable(self) -> bool:
        """Whether the mount exists and can be part of a vault."""
        return self.state not in ("missing", "unsuitable")


@dataclass(frozen=True, kw_only=True)
class VaultRole:
    """One of Azure's built-in roles."""

    name: str
    policy: str
    """The document that the policy should have."""
    state: Literal["missing", "current", "differs", "custom"] = "missing"
    """A custom policy has the role's name, but is the operator's own."""


@dataclass(frozen=True, kw_only=True)
class VaultState:
    """A namespace's vault."""

    mounts: Sequence[VaultMount]
    roles: Sequence[VaultRole]
    domain: str
    approle_mount: str
    jwt_mount: str
    has_feature_level: bool = True
    """Always true. The CLI of 0.9.0 requires the field."""
    has_approle: bool = False
    has_parent_rules: bool = False
    rule_names: Sequence[str] = ()
    """All network rules of the namespace."""
    managed_identity_roles: Sequence[str] = ()
    exportable_keys: Sequence[str] = ()
    """The first ones, before adoption only."""
    problems: Sequence[str] = ()

    @classmethod
    def parse(cls, data: Mapping[str, Any]) -> VaultState:
        """Parse a node's response, ignoring the fields of later releases."""
        mounts = [_parse(VaultMount, mount) for mount in data["mounts"]]
        roles = [_parse(VaultRole, role) for role in data["roles"]]
        return _parse(VaultState, {**data, "mounts": mounts, "roles": roles})

    def of_new_namespace(self) -> VaultState:
        """Return the state that a new namespace of the same cluster has."""
        return VaultState(
            mounts=[VaultMount(kind=mount.kind, path=mount.path) for mount in self.mounts],
            roles=[VaultRole(name=role.name, policy=role.policy) for role in self.roles],
            domain=self.domain,
            approle_mount=self.approle_mount,
            jwt_mount=self.jwt_mount,
        )


def _parse[Record: (VaultMount, VaultRole, VaultState)](kind: type[Record], data: Mapping[str, Any]) -> Record:
    return kind(**{field.name: data[field.name] for field in fields(kind)})


def format_retention(seconds: int) -> str:
    """Format a retention period, such as "90 days"."""
    return f"{seconds / DAY_S:g} days"


def describe_unsuitable(mount: VaultMount) -> str:
    """Say why a mount cannot be part of a vault."""
    engine = "KV version 2" if mount.kind == "secrets" else ENGINES[mount.kind]
    return f"{mount.path}/ cannot hold a vault's {mount.kind}, because it is local or is not a {engine} mount"
