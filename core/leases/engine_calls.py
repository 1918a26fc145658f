"""Calls the lease hooks of secrets engines with a timeout. Any failure becomes EngineFailed, without its message."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from holdfast.common import json_codec
from holdfast.core.background import deferred_writes
from holdfast.core.fairness.queue import Tenant
from holdfast.core.imports.state import check_activated
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.leases.remnants import RemnantReports
from holdfast.core.mounts.table import BINARY_TYPE
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.outbound.caller import calling_for
from holdfast.core.plugin import NewLease, StorageView
from holdfast.core.plugin.internal.context import Compute, inline
from holdfast.core.plugin.internal.endings import Ending
from holdfast.core.plugin.internal.error_kinds import EXPLAINED
from holdfast.core.plugin.internal.hooks import NO_HOOKS, Hooks
from holdfast.core.plugin.leasing import (
    BINARY_PRIVATE_BYTES_MAX,
    LEASE_CALL_S,
    PRIVATE_BYTES_MAX,
    LeaseContext,
    RenewalRejected,
)
from holdfast.core.plugin.removals import RemovalWaits
from holdfast.core.plugin_host.permit import current_permit
from holdfast.core.policy.passwords import generate_password
from holdfast.proto.errors import (
    Cancelled,
    Fatal,
    HoldfastError,
    NotAttempted,
    NotLeader,
    Rejected,
    Sealed,
    Unreachable,
)
from holdfast.storage.transaction import Transaction

_CAUSES: Mapping[type[HoldfastError], str] = {
    Unreachable: "the mount's database or service is down or cannot be reached; check that it runs, and its address",
    Rejected: "the mount's database or service refused the call, or is not trusted; check the credentials and the CA",
    NotAttempted: "this node could not call the mount's database or service; check its libraries and credentials",
    Cancelled: "the mount's database or service did not respond in time; check its load",
}
"""These errors share one reason code. The texts are constant, because an engine's own message may quote a secret."""


class EngineFailed(Exception):
    """An engine's lease hook failed. The message tells only the kind of error, unless that is EXPLAINED."""

    def __init__(self, kind: str, explanation: str = "") -> None:
        super().__init__(f"{kind}: {explanation}" if explanation else kind)
        self.kind = kind


class Postponed(EngineFailed):
    """An obligation must wait. The leader does not count that as a failure."""


class LeaseHooks:
    """Calls the lease hooks of the mounted secrets engines.

    engines: their hooks, by type.
    random_bytes: a cryptographically secure source.
    check_side_effects: raises Unavailable while this cluster must not change external systems. That error is passed on,
        and does not count as a failure of the engine.
    """

    def __init__(
        self,
        engines: Mapping[str, Hooks],
        random_bytes: Callable[[int], bytes],
        check_side_effects: Callable[[], None],
    ) -> None:
        self._check_side_effects = check_side_effects
        self._engines = engines
        self._random_bytes = random_bytes

    def in_view(self, entry: LeaseEntry) -> bool:
        """Return whether the engine revokes a lease by changing only its own storage, not an external system."""
        return self.revokes_in_view(entry.mount_type)

    def revokes_in_view(self, mount_type: str) -> bool:
        """Like `in_view`, for all leases of an engine."""
        engine = self._engines.get(mount_type)
        if engine is None:
            return False
        return engine.revoke is None or engine.revokes_in_view

    async def check_allowed(self, txn: Transaction, entry: LeaseEntry) -> None:
        """Raise an error if this cluster must not renew or revoke a lease now."""
        self._check_side_effects()
        if not self.in_view(entry) and current_permit() is None:
            await check_activated(txn)

    def many(self, entry: LeaseEntry) -> bool:
        """Return whether the engine supports batch revocation (see RevokesManyLeases)."""
        return self._engines.get(entry.mount_type, NO_HOOKS).revoke_many is not None

    async def revoke_many(
        self, txn: Transaction, entries: Sequence[LeaseEntry], now: datetime
    ) -> dict[str, EngineFailed | None]:
        """Revoke several leases of one mount. Return the result for each lease that the engine attempted, by ID.

        Raises the same errors as `revoke`.
        """
        revoke_many = self._engine(entries[0]).revoke_many
        assert revoke_many is not None, "the caller checks `many`"
        remnants = RemnantReports()
        contexts = [self._revocation_context(txn, entry, now, remnants) for entry in entries]
        outcomes = await self._call(revoke_many, contexts, txn, entries[0])
        await remnants.store(txn, now)
        return {lease_id: None if error is None else _to_failure(error) for lease_id, error in dict(outcomes).items()}

    async def revoke(self, txn: Transaction, entry: LeaseEntry, now: datetime) -> None:
        """Revoke a lease's secret. Raises EngineFailed; Sealed and Fatal propagate unchanged."""
        revoke = self._engine(entry).revoke
        if self._engine(entry).deferrable_folder:  # the engine must see what the request stored
            await deferred_writes.apply(txn, entry.mount, entry.ref)
        if revoke is not None:
            remnants = RemnantReports()
            await self._call(revoke, self._revocation_context(txn, entry, now, remnants), txn, entry)
            await remnants.store(txn, now)

    async def renew(
        self, txn: Transaction, entry: LeaseEntry, now: datetime, increment_s: int, compute: Compute = inline
    ) -> NewLease | None:
        """Renew a lease's secret and return any new terms. Raises RenewalRejected, NotLeader, and as `revoke` does."""
        renew = self._engine(entry).renew
        if renew is None:
            return None
        context = replace(self._context(txn, entry, now, increment_s), compute=compute)
        terms = await self._call(renew, context, txn, entry, (RenewalRejected, NotLeader), is_revocation=False)
        if terms is not None and not isinstance(terms, NewLease):
            raise EngineFailed("TypeError")
        return terms

    def _engine(self, entry: LeaseEntry) -> Hooks:
        engine = self._engines.get(entry.mount_type)
        if engine is None:
            raise EngineFailed("NoEngine")
        return engine

    def _revocation_context(
        self, txn: Transaction, entry: LeaseEntry, now: datetime, remnants: RemnantReports
    ) -> LeaseContext:
        return replace(self._context(txn, entry, now, 0), report_remnant=partial(remnants.add, entry))

    def _context(self, txn: Transaction, entry: LeaseEntry, now: datetime, increment_s: int) -> LeaseContext:
        async def make_password(name: str, /, *, without: str = "") -> str:
            scope = (await stored_namespaces(txn)).locate("", entry.id).scope
            return await generate_password(txn, scope, self._random_bytes, name, without=without)

        ttl_s = min(increment_s or entry.first_ttl_s, entry.longest_s(now))
        return LeaseContext(
            lease_id=entry.id,
            private=json_codec.loads(entry.private),
            issued=entry.issued,
            now=now,
            random_bytes=self._random_bytes,
            options=entry.options,
            increment_s=increment_s,
            expires_at=now + timedelta(seconds=ttl_s),
            path=entry.id.removeprefix(entry.mount_path).rpartition("/")[0],
            make_password=make_password,
            ttl_s=entry.ttl_s,
            mount_uuid=entry.mount,
            mount_view=entry.mount_view,
            has_expired=entry.ending is Ending.EXPIRY,
        )

    async def _call[C, R](
        self,
        function: Callable[[C, StorageView], Awaitable[R]],
        context: C,
        txn: Transaction,
        entry: LeaseEntry,
        passed_on: tuple[type[Exception], ...] = (),
        *,
        is_revocation: bool = True,
    ) -> R:
        await self.check_allowed(txn, entry)
        try:
            async with asyncio.timeout(LEASE_CALL_S):
                with calling_for(entry.mount, _tenant_of(entry), LEASE_CALL_S, is_revocation=is_revocation):
                    return await function(context, txn.view(entry.mount_view))
        except Sealed, Fatal:
            raise
        except passed_on:
            raise
        except Exception as error:  # noqa: BLE001  (whatever it is, it is the engine's failure)
            raise _to_failure(error) from None


def _tenant_of(entry: LeaseEntry) -> Tenant:
    """A lease does not record where its namespace's path ends, so the mount `a/b/` counts as `b/` in namespace `a/`."""
    parent, separator, name = entry.mount_path.removesuffix("/").rpartition("/")
    return Tenant(parent + separator, f"{name}/")


def _to_failure(error: Exception) -> EngineFailed:
    if isinstance(error, RemovalWaits):
        return Postponed(error.message)
    if isinstance(error, HoldfastError) and error.details == EXPLAINED:
        return EngineFailed(error.reason, error.message)
    for kind, cause in _CAUSES.items():
        if isinstance(error, kind):
            return EngineFailed(kind.reason, cause)
    return EngineFailed(error.reason if isinstance(error, HoldfastError) else type(error).__name__)


def private_bytes(lease: NewLease, mount_type: str) -> bytes:
    """Encode an engine's private lease data. Raises InvalidArgument if it is too large."""
    bytes_max = BINARY_PRIVATE_BYTES_MAX if mount_type == BINARY_TYPE else PRIVATE_BYTES_MAX
    return json_codec.encode(lease.private, field="lease", bytes_max=bytes_max, depth_max=json_codec.DEPTH_MAX)
