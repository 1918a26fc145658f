"""Lease quotas: how many leases may live in a place at once. The leader decides, when a lease is about to be given.

It keeps a tally of each place that is under a quota (`lease_counts.py`) and counts the stored leases only when a tally
has reached the maximum: so a lease costs nothing before that, and the state holds no counter that every lease would
meet.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import TABLE_PATH, Namespaces
from holdfast.core.quotas.lease_counts import LeaseCounts, LeaseReservation, Place
from holdfast.core.quotas.limiter import rules_path
from holdfast.core.quotas.rules import LeaseCount, Quotas, Rules
from holdfast.core.reads.record_cache import CachedRecords
from holdfast.proto.errors import NotLeader, OutcomeUnknown, Overloaded, Unavailable
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

PAUSE_S = 1.0
"""A place is counted at most so often, in seconds."""

REST = 10
"""And only when so many times as long has passed as the count before took."""

PAGE = 500
"""How many leases are counted without giving others a turn. Then these have as much time as that took."""

SETTLE_S = 10.0

_AFTER = b"\xff"
"""Sorts after the rest of every key below a key."""


class LeaseQuotas:
    """See the module. barrier: the open barrier; raises Sealed. on_refused: called with the name of the quota that
    refused a lease, and the id of its namespace."""

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        on_refused: Callable[[str, str], None] | None = None,
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._runtime = runtime
        self._on_refused = on_refused
        self._rules = CachedRecords(consensus, _Compiled)
        self._namespaces = CachedRecords(consensus, Namespaces.decode)
        self._tallies = LeaseCounts()
        self._term = -1
        self._unknown = self._settled = 0
        self._counting: dict[Place, asyncio.Task[None]] = {}
        self._one_count, self._one_reading = asyncio.Lock(), asyncio.Lock()

    async def admit(self, reservation: LeaseReservation, scope: Scope) -> None:
        """Let a lease be given, or not: report how that `ended`. May be called again for the same lease.
        scope: the namespace of the request. Raises Overloaded, with the time before which it will be refused again;
        and NotLeader."""
        asked = await self._asked(reservation.path, scope)
        while True:
            if asked:
                self._check_leading()
            full = self._tallies.take(reservation, [(place, quota.max_leases) for place, _, _, quota in asked])
            if full is None:
                reservation.refused_by = None
                return
            wait_s = self._tallies.wait_s(full, self._runtime.monotonic())
            if wait_s > 0.0:
                name, of = next((name, of) for place, name, of, _ in asked if place == full)
                reservation.refused_by = name, of.id
                raise Overloaded(
                    "as many leases live as a lease quota allows: revoke some, wait until some have ended, or ask for a"
                    " higher quota",
                    retry_after_ms=math.ceil(wait_s * 1000),
                )
            await self._counted(full)

    def ended(self, reservation: LeaseReservation, *, given: bool, unknown: bool) -> None:
        """The request that was to be given a lease is over. unknown: it may be given yet."""
        self._unknown += unknown
        self._tallies.ended(reservation, given=given or unknown)
        if reservation.refused_by is not None and self._on_refused is not None:
            self._on_refused(*reservation.refused_by)

    async def living(self, scope: Scope, name: str) -> int:
        """How many leases live under a quota, counted in this node's own state."""
        async with self._one_reading:
            rules = await self._rules.get(rules_path(scope), self._barrier())
            return await self._found(rules.place(scope, name))

    def forget(self) -> None:
        """Drop what was decrypted, and what was counted of a state that may have been replaced."""
        self._rules.forget()
        self._namespaces.forget()
        self._tallies.forget()

    async def _asked(self, path: str, scope: Scope) -> list[tuple[Place, str, Scope, LeaseCount]]:
        """The quotas that a lease is under: one of each namespace from the root on, where there is one."""
        barrier = self._barrier()
        namespaces = await self._namespaces.get(TABLE_PATH, barrier)
        asked = []
        for above in namespaces.from_root(scope):
            rules = await self._rules.get(rules_path(above), barrier)
            found = rules.deciding(path[len(above.path) :])
            if found is not None:
                asked.append((rules.place(above, found[0]), found[0], above, found[1]))
        return asked

    def _check_leading(self) -> None:
        """What was counted in an earlier term does not count: others may have given leases since."""
        term = self._consensus.reign()
        if not term:
            raise NotLeader("this node does not lead (any more)", details={"leader_id": self._consensus.leader_id()})
        if term != self._term:
            self._term = term
            self._tallies.forget()

    async def _counted(self, place: Place) -> None:
        """Have a place counted, once for all who wait for it, and to the end even when they go away."""
        counting = self._counting.get(place)
        if counting is None:
            counting = self._counting[place] = asyncio.create_task(self._count(place), name="lease-count")
            counting.add_done_callback(lambda _: self._counting.pop(place))
        await asyncio.shield(counting)

    async def _count(self, place: Place) -> None:
        async with self._one_count:
            count = self._tallies.begin(place)
            await self._settle()
            began = self._runtime.monotonic()
            found = await self._found(place)
            now = self._runtime.monotonic()
            self._tallies.finish(count, found, again_at_s=now + max(PAUSE_S, REST * (now - began)))

    async def _settle(self) -> None:
        """See to it that every lease is stored, or never will be, whose request ended without knowing: a write that is
        applied comes after all that were appended before it."""
        unknown = self._unknown
        if unknown == self._settled:
            return
        try:
            await self._consensus.propose(Transaction(self._consensus, self._barrier()).batch(), timeout_s=SETTLE_S)
        except OutcomeUnknown:
            raise Unavailable("the leases under a quota cannot be counted at the moment: try again") from None
        self._settled = unknown

    async def _found(self, place: Place) -> int:
        """Count the stored leases of a place, by their keys alone."""
        barrier = self._barrier()
        base = barrier.physical(_stored(place, place.path))
        found, after = 0, base
        for stop in [*sorted(barrier.physical(_stored(place, path)) for path in place.without), base + _AFTER]:
            if stop > after:
                found += await self._between(after, stop)
                after = stop + _AFTER
        return found

    async def _between(self, after: bytes, stop: bytes) -> int:
        found = 0
        while True:
            began = self._runtime.monotonic()
            page = await self._consensus.scan(after, PAGE)
            inside = sum(key < stop for key, _ in page)
            found += inside
            if not page or inside < len(page):
                return found
            after = page[-1][0]
            await asyncio.sleep(self._runtime.monotonic() - began)


class _Compiled:
    """The lease quotas of a namespace, from their record."""

    def __init__(self, record: bytes | None) -> None:
        self._quotas = Quotas.decode(record).lease_counts
        self._rules = Rules(self._quotas.items())
        self._places: dict[str, Place] = {}

    def deciding(self, path: str) -> tuple[str, LeaseCount] | None:
        """The quota that a lease given at a path is under, and its name."""
        return self._rules.deciding(path) if self._rules else None

    def place(self, scope: Scope, name: str) -> Place:
        """What a quota is of: all below its path, but for what is under one more specific."""
        place = self._places.get(name)
        if place is None:
            path = self._quotas[name].path.removesuffix("/")
            below = f"{path}/" if path else ""
            others = (other.path.removesuffix("/") for other in self._quotas.values())
            inner = frozenset(other for other in others if other != path and other.startswith(below))
            place = self._places[name] = Place(scope.path, path, inner)
        return place


def _stored(place: Place, path: str) -> str:
    """Where the leases are that were given below a path."""
    return f"{LEASES_PREFIX}/entry/{place.namespace}{path}".removesuffix("/")
