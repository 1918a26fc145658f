"""The paths on which Vault 1.21 requires other capabilities than their `PathSpec` declares. Vault mode applies them.

tests/integration/core/test_vault_rights.py compares the result with a real Vault, for every path that both serve.
"""

import dataclasses
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache, partial
from typing import NamedTuple

import msgspec

from holdfast.core.mounts.undeclared_parameters import Endpoint
from holdfast.core.plugin import HandlerContext, Operation, PathSpec, StorageView
from holdfast.core.plugin.fields import parse
from holdfast.proto.errors import NotFound

_CAPTURE = re.compile(r"\{[^}]*\}")


class Rights(NamedTuple):
    """What Vault requires on a path. None keeps the declaration."""

    sudo: bool | None = None
    create: bool | None = None
    """Whether a write needs "create" instead of "update" if a read of the object finds nothing."""
    object_path: str = ""
    """The path at which the object is read, if it is another one."""


_NO_SUDO, _SUDO, _CREATE, _UPDATE = Rights(sudo=False), Rights(sudo=True), Rights(create=True), Rights(create=False)


def _all(rights: Rights, *patterns: str) -> dict[str, Rights]:
    return dict.fromkeys(patterns, rights)


VAULT_RIGHTS: Mapping[str, Mapping[str, Rights]] = {
    "sys": {
        **_all(_NO_SUDO, "audit-hash/+", "host-info", "in-flight-req", "key-status", "leases/tidy", "rotate/config"),
        **_all(_NO_SUDO, "storage/raft/autopilot/configuration", "storage/raft/autopilot/state"),
        **_all(_NO_SUDO, "storage/raft/configuration", "storage/raft/remove-peer", "storage/raft/snapshot"),
        **_all(_NO_SUDO, "storage/raft/snapshot-force", "storage/raft/snapshot-auto/status/+"),
        **_all(_SUDO, "plugins/catalog/+", "plugins/catalog/+/+"),
        **_all(_UPDATE, "auth/+", "mounts/+", "policies/acl/+", "policy/+"),
        **_all(_UPDATE, "quotas/lease-count/+", "quotas/rate-limit/+"),
    },
    "identity": _all(
        _CREATE, *(f"oidc/{kind}/+" for kind in ("assignment", "client", "key", "provider", "role", "scope"))
    ),
    "auth/token": _all(_NO_SUDO, "create-orphan", "tidy"),
    "auth/aws": _all(
        _CREATE,
        "config/certificate/+",
        "config/client",
        "config/sts/+",
        "config/tidy/identity-accesslist",
        "config/tidy/identity-whitelist",
        "config/tidy/roletag-blacklist",
        "config/tidy/roletag-denylist",
    ),
    "auth/azure": _all(_CREATE, "config"),
    "auth/cert": _all(_UPDATE, "certs/+"),
    "auth/github": _all(_CREATE, "map/teams/+", "map/users/+"),
    "auth/radius": _all(_CREATE, "config", "users/+"),
    "aws": _all(_CREATE, "config/root"),
    "database": _all(_CREATE, "config/+", "roles/+", "static-roles/+"),
    "gcp": {
        **_all(_CREATE, "impersonated-account/+", "roleset/+", "static-account/+"),
        **_all(
            Rights(create=True, object_path="roleset/+"),
            *("key/+", "token/+", "roleset/+/key", "roleset/+/token", "roleset/+/rotate", "roleset/+/rotate-key"),
        ),
        "static-account/+/rotate-key": Rights(create=True, object_path="static-account/+"),
    },
    "kubernetes": _all(_CREATE, "roles/+"),
    "ldap": _all(_CREATE, "config", "library/+", "role/+", "static-role/+"),
}
"""By mount type, as `Endpoint` names it, and by path pattern, with `+` for each capture."""


@lru_cache(maxsize=4096)
def vault_rights(endpoint: Endpoint) -> Rights | None:
    """Return the entry of a route, or None if Vault requires what the route declares."""
    return VAULT_RIGHTS.get(endpoint.mount, {}).get(_CAPTURE.sub("+", endpoint.pattern))


def needs_sudo(endpoint: Endpoint, *, declared: bool, vault_mode: bool) -> bool:
    """Return whether a route requires "sudo"."""
    rights = vault_rights(endpoint) if vault_mode else None
    return declared if rights is None or rights.sudo is None else rights.sudo


def needs_create(endpoint: Endpoint, spec: PathSpec, *, vault_mode: bool) -> bool:
    """Return whether a write to a route requires "create" if its object does not exist."""
    rights = vault_rights(endpoint) if vault_mode else None
    return spec.exists is not None if rights is None or rights.create is None else rights.create


def with_rights(spec: PathSpec, rights: Rights, siblings: Iterable[PathSpec]) -> PathSpec:
    """Return a declaration with Vault's requirements. siblings: all the paths of its engine."""
    exists = None if rights.create is False else spec.exists
    if rights.create and exists is None:
        readable = (one for one in siblings if _CAPTURE.sub("+", one.pattern) == rights.object_path)
        exists = partial(_is_found, next(readable) if rights.object_path else spec)
    return dataclasses.replace(spec, sudo=spec.sudo if rights.sudo is None else rights.sudo, exists=exists)


async def _is_found(spec: PathSpec, ctx: HandlerContext, view: StorageView) -> bool:
    """Return whether a read of a path finds the object that a request's captures name."""
    read = spec.operations[Operation.READ]
    names = (capture.strip("{.}") for capture in _CAPTURE.findall(spec.pattern))
    fields = dict(zip(names, ctx.fields.values(), strict=True))
    try:
        ctx = msgspec.structs.replace(ctx, operation=Operation.READ, fields=fields, data=parse({}, read.fields))
        response = await read.handler(ctx, view)
    except NotFound:
        return False
    return response.data is not None or not response.status  # Vault reads some absent objects as 200 without data
