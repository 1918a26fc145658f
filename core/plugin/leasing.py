"""The lease hooks of a secrets engine: revocation and renewal of dynamic secrets.

An engine issues a lease by returning `Response(lease=NewLease(...))` from an operation that writes. The hooks are
optional. They may change external systems and may be called again for the same lease after any outcome, so they must be
idempotent. They run for at most LEASE_CALL_S seconds. Any exception is a failure, of which only the error class is
stored.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Protocol

from holdfast.core.mounts.table import BinaryPlugin
from holdfast.core.plugin.fields import Field
from holdfast.core.plugin.internal.contract import Compute, MakePassword, StorageView, inline, no_password
from holdfast.core.request import NewLease
from holdfast.proto.errors import FailedPrecondition, HoldfastError

LEASE_CALL_S = 30.0
"""The timeout of a lease hook, in seconds."""

BINARY_PRIVATE_BYTES_MAX = 128 * 1024
"""The limit on the private data of a binary plugin's lease, which includes the whole response."""

PRIVATE_BYTES_MAX = 16 * 1024
"""The maximum size of a lease's private data, in bytes of JSON."""

type ReportRemnant = Callable[[str, str, int | None], None]
"""Tells a person's removal of access that a successful revocation could not end.

It takes what that is, the remedy, and its lifetime in seconds since the lease was issued, or None for no limit.
"""


@dataclass(frozen=True)
class LeaseContext:
    """A lease, as passed to the hooks of the engine that issued it.

    private: the engine's data from `NewLease.private`.
    issued: when the lease was issued.
    options: the mount's options at that time.
    increment_s: for a renewal, the requested TTL; 0 if none was requested.
    expires_at: for a renewal, the new expiration under the lease's current terms.
    now: the evaluating node's clock, in UTC.
    random_bytes: a cryptographically secure source.
    path: the path of the request that issued the lease, relative to the mount, such as creds/web.
    make_password: generates a password from one of the namespace's password policies.
    """

    lease_id: str = field(repr=False)
    private: Mapping[str, Any] = field(repr=False)
    issued: datetime
    now: datetime
    random_bytes: Callable[[int], bytes] = field(repr=False)
    options: Mapping[str, str] = field(default_factory=dict)
    increment_s: int = 0
    expires_at: datetime | None = None
    path: str = field(default="", repr=False)
    make_password: MakePassword = no_password
    ttl_s: int = 0
    """The lease's current TTL in seconds."""
    mount_uuid: str = ""
    """The UUID of the issuing mount, which may have been disabled."""
    mount_view: str = field(default="", repr=False)
    """That mount's storage prefix. For the core's own engines only."""
    compute: Compute = field(default=inline, repr=False)
    """For `renew`, that of the request."""
    report_remnant: ReportRemnant = field(default=lambda _what, _remedy, _lifetime_s: None, repr=False)
    """For a revocation. For the core's own engines only."""
    has_expired: bool = False
    """For a revocation, whether the lease or its token has only expired."""


class RenewalRejected(FailedPrecondition):
    """Raised by a renewal hook if the lease must not be renewed. The client receives the message."""


def limit_renewal(context: LeaseContext, ttl_s: int, max_ttl_s: int) -> NewLease:
    """Return the terms of a renewal under a role's current default and maximum TTL; 0 keeps the lease's own.

    A lease's maximum TTL can only decrease. Raises RenewalRejected if the lease is already older than `max_ttl_s`.
    """
    if max_ttl_s and (context.now - context.issued).total_seconds() >= max_ttl_s:
        raise RenewalRejected("the lease is older than the maximum TTL that is now configured: request a new secret")
    wanted_s = 0 if context.increment_s else min(ttl_s, max_ttl_s or ttl_s)
    return NewLease(ttl_s=wanted_s, max_ttl_s=max_ttl_s, private=dict(context.private))


class RevokesLeases(Protocol):
    """An engine with a revocation hook. Without one, its leases are simply deleted when they end.

    An engine whose hook touches only its view sets `revokes_in_view = True`. Many of its leases are then revoked in one
    write, by separate calls that each see the earlier calls' writes.
    """

    async def revoke(self, context: LeaseContext, view: StorageView, /) -> None:
        """Revoke a lease's secret. Writes to the view commit together with the deletion of the lease.

        If this raises, it is retried with exponential backoff.
        """
        ...


class RevokesManyLeases(RevokesLeases, Protocol):
    """An engine for which revoking in batches is cheaper, for example because it must open a connection.

    It must also implement `revoke`, which is used for leases that a batch could not complete.
    """

    async def revoke_many(
        self, contexts: Sequence[LeaseContext], view: StorageView, /
    ) -> Mapping[str, HoldfastError | None]:
        """Revoke several leases of one mount, within LEASE_CALL_S in total.

        Return the result for each `lease_id`: None on success, or the error, which is retried with exponential backoff.
        Omit leases that there was no time for; they are passed again soon. If this raises, all of them have failed.
        """
        ...


class RenewsLeases(Protocol):
    """An engine with a renewal hook. Without one, its leases are renewed without any call."""

    async def renew(self, context: LeaseContext, view: StorageView, /) -> NewLease | None:
        """Renew a lease's secret. Return new terms (ttl_s, max_ttl_s, renewable, private), or None to keep the old
        ones.

        Writes to the view commit together with the renewal. Raise RenewalRejected if the lease's role no longer exists.
        """
        ...


@dataclass(frozen=True)
class ImportedLease:
    """A lease from a Vault snapshot, as passed to the engine whose mount issued it.

    name: the random last segment of the lease ID.
    path: the path of the request that issued the lease, relative to the mount, such as creds/web.
    data: the engine's `imported_lease_fields`, parsed.
    issued: when the lease was issued.
    accessor: the accessor of the owning token; empty if that token was not imported.
    random_bytes: a cryptographically secure source.
    """

    name: str = field(repr=False)
    path: str = field(repr=False)
    data: Mapping[str, Any] = field(repr=False)
    issued: datetime
    accessor: str = field(repr=False)
    random_bytes: Callable[[int], bytes] = field(repr=False)
    plugin: BinaryPlugin | None = None
    """The binary plugin that serves the mount."""


class ImportsLeases(Protocol):
    """An engine that takes over the leases of a Vault snapshot. Without this hook, they are rejected."""

    imported_lease_fields: Mapping[str, Field]
    """The parameters that describe the secret of an imported lease."""

    async def import_lease(self, lease: ImportedLease, view: StorageView, /) -> Mapping[str, Any]:
        """Return the private data for the lease's other hooks. Writes to the view commit together with the lease.

        It must be idempotent, and must not contact an external system. Raise InvalidArgument to reject the lease.
        """
        ...
