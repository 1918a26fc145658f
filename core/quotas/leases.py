"""Lease count quotas, enforced by the leader just before a lease is issued.

The leader keeps a tally per quota (`lease_counts.py`) and counts the stored leases only when a tally reaches its
maximum. Until then a lease costs nothing extra, and there is no stored counter on which all leases would conflict.

A quota is never exceeded, regardless of concurrency and leader changes. A new leader counts at its first request.
Counting runs in paced pages, once for all waiters, and at most once per second or per ten times the last count's
duration. A rejection states that wait. A lease with an unknown outcome counts until a later write has been applied.

A lease counts under the path in its ID and under its mount's current path, until it is revoked.
The quota is checked in the request's transaction after the engine returns a lease, so a rejected request has no effect.
Unlike in Vault, tokens have no leases, so there are no lease quotas on auth methods or roles. A namespace's quotas
cover its descendants. Rejected: decrementing the bound (every way for a lease to end would have to do so exactly once).
"""

import asyncio
import math
from collections.abc import Callable

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.common.tasks import shield
from holdfast.core.leases import prefixes, store
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import find_mount_table, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.quotas.lease_counts import LeaseCounts, LeaseReservation, QuotaTarget
from holdfast.core.quotas.limiter import rules_path
from holdfast.core.quotas.rules import LeaseCount, Quotas, Rules
from holdfast.proto.errors import NotLeader, OutcomeUnknown, Overloaded, Unavailable
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

PAUSE_S = 1.0
"""The minimum interval between counts for one quota, in seconds."""

REST = 10
"""The minimum interval between counts of a quota's leases, as a multiple of the previous count's duration."""

PAGE = 500
"""The number of leases counted between pauses. Each pause lasts as long as the page took."""

FLUSH_TIMEOUT_S = 10.0

_AFTER = b"\xff"
"""A suffix that sorts after all keys with the same prefix."""


class LeaseQuotas:
    """Enforces lease count quotas.

    barrier: returns the open barrier; raises Sealed.
    on_rejected: called with the name and namespace ID of the quota that rejected a lease.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        on_rejected: Callable[[str, str], None] | None = None,
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._runtime = runtime
        self._on_rejected = on_rejected
        self._tallies = LeaseCounts()
        self._term = -1
        self._moved_mounts: dict[str, frozenset[tuple[str, str]]] = {}
        self._unknown = self._flushed = 0
        self._counting: dict[QuotaTarget, asyncio.Task[None]] = {}
        self._one_count, self._one_reading = asyncio.Lock(), asyncio.Lock()

    async def admit(self, reservation: LeaseReservation, txn: Transaction, scope: Scope) -> None:
        """Reserve a lease under the quotas; report the result with `ended`. Idempotent for the same reservation.

        scope: the request's namespace. Raises NotLeader, and Overloaded with the time until the next count.
        """
        quotas = await self._applicable(txn, reservation.path, scope)
        if quotas:
            await self._clear_after_move(txn, scope)
        while True:
            if quotas:
                self._check_leading()
            full = self._tallies.take(reservation, [(target, quota.max_leases) for target, _, _, quota in quotas])
            if full is None:
                reservation.rejected_by = None
                return
            wait_s = self._tallies.wait_s(full, self._runtime.monotonic())
            if wait_s > 0.0:
                name, of = next((name, of) for target, name, of, _ in quotas if target == full)
                reservation.rejected_by = name, of.id
                raise Overloaded(
                    "a lease count quota is exhausted: revoke leases, wait for some to expire, or ask for a"
                    " higher quota",
                    retry_after_ms=math.ceil(wait_s * 1000),
                )
            await self._await_count(full)

    def ended(self, reservation: LeaseReservation, *, given: bool, unknown: bool) -> None:
        """Finish a lease quota reservation when its request ends.

        given: the lease was issued. unknown: the lease's write may still commit.
        """
        self._unknown += unknown
        self._tallies.ended(reservation, given=given or unknown)
        if reservation.rejected_by is not None and self._on_rejected is not None:
            self._on_rejected(*reservation.rejected_by)

    async def count_active(self, scope: Scope, name: str) -> int:
        """Count the leases under a quota in this node's state."""
        async with self._one_reading:
            rules = await Transaction(self._consensus, self._barrier()).parsed(rules_path(scope), _Compiled)
            return await self._count_stored(rules.place(scope, name))

    def clear_caches(self) -> None:
        """Clear the lease counts, since the stored state may have been replaced."""
        self._tallies.clear()

    async def _applicable(
        self, txn: Transaction, path: str, scope: Scope
    ) -> list[tuple[QuotaTarget, str, Scope, LeaseCount]]:
        """Return the quotas that apply to a lease: at most one per namespace, from the root down."""
        quotas = []
        for ancestor in (await stored_namespaces(txn)).from_root(scope):
            rules = await txn.parsed(rules_path(ancestor), _Compiled)
            result = rules.deciding(path[len(ancestor.path) :])
            if result is not None:
                quotas.append((rules.place(ancestor, result[0]), result[0], ancestor, result[1]))
        return quotas

    async def _clear_after_move(self, txn: Transaction, scope: Scope) -> None:
        """Drop the tallies if a mount of the namespace was moved, because its leases now count under the new path."""
        moved = (await mount_table(txn, scope)).moved
        if moved != self._moved_mounts.get(scope.id, frozenset()):
            self._moved_mounts[scope.id] = moved
            self._tallies.clear()

    def _check_leading(self) -> None:
        """Raise NotLeader unless this node leads. Drop tallies from earlier terms, since other leaders may have issued
        leases.
        """
        term = self._consensus.leader_term()
        if not term:
            raise NotLeader("this node is not the leader", details={"leader_id": self._consensus.leader_id()})
        if term != self._term:
            self._term = term
            self._tallies.clear()

    async def _await_count(self, target: QuotaTarget) -> None:
        """Wait for a count. Concurrent callers share it, and it finishes even if they are cancelled."""
        counting = self._counting.get(target)
        if counting is None:
            counting = self._counting[target] = asyncio.create_task(self._count(target), name="lease-count")
            counting.add_done_callback(lambda _: self._counting.pop(target))
        await shield(counting)

    async def _count(self, target: QuotaTarget) -> None:
        async with self._one_count:
            count = self._tallies.begin(target)
            await self._flush_unknown_writes()
            began = self._runtime.monotonic()
            result = await self._count_stored(target)
            now = self._runtime.monotonic()
            self._tallies.finish(count, result, again_at_s=now + max(PAUSE_S, REST * (now - began)))

    async def _flush_unknown_writes(self) -> None:
        """Commit an empty write, so that earlier lease writes with an unknown outcome cannot commit after a count.

        The empty write follows them in the Raft log. Once it has committed, each of them is either stored or lost.
        """
        unknown = self._unknown
        if unknown == self._flushed:
            return
        try:
            await self._consensus.propose(
                Transaction(self._consensus, self._barrier()).batch(), timeout_s=FLUSH_TIMEOUT_S
            )
        except OutcomeUnknown:
            raise Unavailable("the leases under a quota cannot be counted right now: retry the request") from None
        self._flushed = unknown

    async def _count_stored(self, target: QuotaTarget) -> int:
        """Count the stored leases that a quota covers, by scanning only their keys."""
        barrier = self._barrier()
        base = barrier.physical(_storage_prefix(target, target.path))
        result, after = 0, base
        for stop in [
            *sorted(barrier.physical(_storage_prefix(target, path)) for path in target.without),
            base + _AFTER,
        ]:
            if stop > after:
                result += await self._count_range(after, stop)
                after = stop + _AFTER
        return result + await self._count_moved(target)

    async def _count_moved(self, target: QuotaTarget) -> int:
        """Count the leases that a quota covers only at the current path of their mount."""
        txn = Transaction(self._consensus, self._barrier())
        view = txn.view(LEASES_PREFIX)
        prefix = target.namespace + target.path
        scope = (await stored_namespaces(txn)).locate("", prefix).scope
        if not target.path or (table := await find_mount_table(txn, scope)) is None:
            return 0
        result = 0
        for uuid in (await prefixes.mounts_under(txn, prefix)).keys() & table.by_uuid.keys():
            if not table.by_uuid[uuid].was_moved:
                continue
            path = scope.path + table.path_by_uuid[uuid]
            async for lease_id in prefixes.ids_of_mount(view, uuid):
                if not target.holds(lease_id) and (entry := await store.load(view, lease_id)) is not None:
                    result += target.holds(path + lease_id.removeprefix(entry.mount_path))
        return result

    async def _count_range(self, after: bytes, stop: bytes) -> int:
        result = 0
        while True:
            began = self._runtime.monotonic()
            page = await self._consensus.scan(after, PAGE)
            inside = sum(key < stop for key, _ in page)
            result += inside
            if not page or inside < len(page):
                return result
            after = page[-1][0]
            await asyncio.sleep(self._runtime.monotonic() - began)


class _Compiled:
    """The compiled lease count quotas of a namespace."""

    def __init__(self, record: bytes | None) -> None:
        self._quotas = Quotas.decode(record).lease_counts
        self._rules = Rules(self._quotas.items())
        self._places: dict[str, QuotaTarget] = {}

    def deciding(self, path: str) -> tuple[str, LeaseCount] | None:
        """Return the name and the quota that apply to a lease issued at a path, or None."""
        return self._rules.deciding(path) if self._rules else None

    def place(self, scope: Scope, name: str) -> QuotaTarget:
        """Return the leases that a quota covers: those under its path, except those under a more specific quota."""
        target = self._places.get(name)
        if target is None:
            path = self._quotas[name].path.removesuffix("/")
            below = f"{path}/" if path else ""
            others = (other.path.removesuffix("/") for other in self._quotas.values())
            inner = frozenset(other for other in others if other != path and other.startswith(below))
            target = self._places[name] = QuotaTarget(scope.path, path, inner)
        return target


def _storage_prefix(target: QuotaTarget, path: str) -> str:
    """Return the storage prefix of the leases issued under a path."""
    return f"{LEASES_PREFIX}/entry/{target.namespace}{path}".removesuffix("/")
