"""The AWS engine's stored records. The layout of the mount's view:

config/root          the engine's AWS credentials and endpoints (`RootConfig`)
config/lease         the lease TTLs of IAM users (`LeaseConfig`)
roles/<name>         a dynamic role (`Role`)
static-roles/<name>  a static role (`StaticRole`)
due/<slot>/<what>    see `core/plugin/helpers/due_index.py`
"""

from __future__ import annotations

from typing import Self

import msgspec

from holdfast.core.plugin.helpers.credentials.rotation import Rotated

CONFIG, ROOT, LEASE, ROLES, STATIC = "config", "root", "lease", "roles", "static-roles"

USERS = "users"
"""The name under which the periodic task's schedule lists IAM users whose deletion must be repeated."""

USER, ASSUMED, FEDERATED, SESSION = "iam_user", "assumed_role", "federation_token", "session_token"


class RootConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The root configuration, with Vault's fields. Without a key, the node's default AWS credential chain is used.

    changing: the Unix time at which the rotation in progress began; 0 if there is none.
    retired: the id of the previous access key, which is still to be deleted.
    retired_secret: the previous secret key, which signs requests while the new key propagates.
    """

    format: int = 1
    access_key: str = ""
    secret_key: str = ""
    region: str = ""
    iam_endpoint: str = ""
    sts_endpoint: str = ""
    sts_region: str = ""
    sts_fallback_endpoints: tuple[str, ...] = ()
    sts_fallback_regions: tuple[str, ...] = ()
    max_retries: int = -1
    username_template: str = ""
    changing: float = 0
    retired: str = ""
    retired_secret: str = ""

    def __repr__(self) -> str:
        return "<RootConfig>"


class LeaseConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The lease configuration, in seconds."""

    format: int = 1
    lease: int
    lease_max: int


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """A dynamic role, with Vault's fields. Durations are in seconds."""

    format: int = 1
    credential_types: tuple[str, ...]
    policy_document: str = ""
    policy_arns: tuple[str, ...] = ()
    role_arns: tuple[str, ...] = ()
    iam_groups: tuple[str, ...] = ()
    iam_tags: dict[str, str] = {}
    session_tags: dict[str, str] = {}
    default_sts_ttl: int = 0
    max_sts_ttl: int = 0
    user_path: str = ""
    permissions_boundary_arn: str = ""
    external_id: str = ""
    mfa_serial_number: str = ""


class StaticRole(Rotated, frozen=True, kw_only=True):
    """An existing IAM user whose access key is rotated on a schedule.

    password: the access key id and the secret key, joined by ":".
    before: the id of the previous access key.
    """

    username: str
    before: str = ""

    def __repr__(self) -> str:
        return "<StaticRole>"

    def with_password(self, password: str, now: float) -> Self:
        """Return a copy with a new access key, recording the id of the previous key."""
        return msgspec.structs.replace(super().with_password(password, now), before=self.key[0])

    @property
    def key(self) -> tuple[str, str]:
        """The access key id and the secret key; both are empty if there is no key yet."""
        key_id, _, secret = self.password.partition(":")
        return key_id, secret
