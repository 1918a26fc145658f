"""What is stored in a mount's view:

config/root          whom the engine asks AWS as (`Root`)
config/lease         how long users live (`Lease`)
roles/<name>         what keys are like (`Role`)
static-roles/<name>  a user whose key is changed by time (`StaticRole`)
due/<slot>/<what>    see `core/plugin/helpers/due_index.py`
"""

from __future__ import annotations

from typing import Self

import msgspec

from holdfast.core.plugin.helpers.credentials.rotation import Rotated

CONFIG, ROOT, LEASE, ROLES, STATIC = "config", "root", "lease", "roles", "static-roles"

USER, ASSUMED, FEDERATED, SESSION = "iam_user", "assumed_role", "federation_token", "session_token"


class Root(msgspec.Struct, frozen=True, kw_only=True):
    """Members as Vault's. Without a key, AWS's own chain of the node is asked: environment, files, instance profile.

    changing: since when a new key is being made, as a Unix time; 0 when none is. retired: the key before, which is
    to be deleted."""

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

    def __repr__(self) -> str:
        return "<Root>"


class Lease(msgspec.Struct, frozen=True, kw_only=True):
    """In seconds."""

    format: int = 1
    lease: int
    lease_max: int


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """What keys are like. Members as Vault's; durations in seconds."""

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
    """A user whose key is changed by time. password: the key's id and secret, with a ":" between them. before: the id
    of the key before."""

    username: str
    before: str = ""

    def __repr__(self) -> str:
        return "<StaticRole>"

    def holding(self, password: str, now: float) -> Self:
        """See Rotated."""
        return msgspec.structs.replace(super().holding(password, now), before=self.key[0])

    @property
    def key(self) -> tuple[str, str]:
        """Id and secret; empty where there is none."""
        key_id, _, secret = self.password.partition(":")
        return key_id, secret
