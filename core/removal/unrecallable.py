"""The paths that issue access which no revocation ends, for the search of the audit log.

An engine reports the credentials of a lease itself, when it revokes that (`leases/remnants.py`).
"""

import re
from dataclasses import dataclass

import msgspec

from holdfast.core.identity import identity_prefix
from holdfast.core.identity.oidc.records import DAY_S
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount
from holdfast.core.plugin import records
from holdfast.storage.transaction import Transaction

_HOUR_S = 3600


@dataclass(frozen=True)
class Unrecallable:
    """A kind of access."""

    what: str
    remedy: str
    longest_s: int | None
    """Its longest lifetime under today's settings. None if it does not end by itself."""


class _Limits(msgspec.Struct, frozen=True):
    """The part of an SSH role, or of an identity token's role, that limits the lifetime."""

    max_ttl: int = 0
    ttl_s: int = 0


async def find(
    txn: Transaction, scope: Scope, mount: Mount | None, path: str, longest_ttl_s: int
) -> Unrecallable | None:
    """Return what a path issues, if that cannot be recalled. path: relative to its mount, if it has one."""
    if found := re.fullmatch("identity/oidc/token/([^/]+)", path):
        role = await records.find(txn, f"{identity_prefix(scope)}/oidc/role/{found[1]}", _Limits)
        remedy = "rotate its key with verification_ttl=0, which ends all tokens of that key"
        return Unrecallable("an identity token", remedy, DAY_S if role is None else role.ttl_s)
    if mount is None:
        return None
    if mount.type == "ssh" and (found := re.fullmatch("(?:issuer/[^/]+/)?(?:issue|sign)/(.+)", path)):
        role = await records.find(txn, f"{mount.records(scope)}/roles/{found[1]}", _Limits) or _Limits()
        remedy = "add their public key to RevokedKeys on each host, or replace the CA"
        return Unrecallable("an SSH certificate", remedy, role.max_ttl or mount.config.max_lease_ttl_s or longest_ttl_s)
    if mount.type == "gcp" and re.fullmatch("token/.+|(roleset|static-account|impersonated-account)/.+/token", path):
        longest_s = 12 * _HOUR_S if path.startswith("impersonated-account/") else _HOUR_S
        return Unrecallable("a Google Cloud access token", "disable the service account until then", longest_s)
    if mount.type == "database" and path.startswith("creds/"):
        remedy = "if the database has a standby or a replica, end their sessions there"
        return Unrecallable("a session on another server of the database", remedy, None)
    return None
