"""Queues writes that contend for one record although they address different objects, such as a shared counter.

A write joins a record's queue after it has lost a conflict on that record, or if it is about to write a record that
has a queue. The second rule keeps new requests from overtaking the waiting requests. The queues are advisory:
transaction preconditions provide the isolation.

A write that has lost a conflict on a listing joins the queue of that folder. At its head, it *reserves* all that it
listed: other writes below those folders wait until it has finished, and then continue together. They do not join the
queue, which would serialize the writes to a busy folder for as long as they keep arriving.

Reservations are in the leader's memory, and do not hold back background jobs. A primary's also hold back the batches of
its performance secondaries, and a secondary's write gets one for up to two seconds after its second conflict.
"""

import asyncio
from collections.abc import Collection, Hashable, Iterable
from typing import NamedTuple

from holdfast.cluster.raft.consensus import Conflicted, Outcome
from holdfast.core.pipeline.call import Call, Limits
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.proto.errors import Overloaded
from holdfast.storage.batch import Batch
from holdfast.storage.keys import ancestors_of

SECONDARY_RETRY_S = 2.0
"""How long folders stay reserved for the next attempt of a performance secondary, which may never come."""


class _Reservation(NamedTuple):
    prefixes: set[bytes]
    released: asyncio.Event


class RecordQueues:
    """A FIFO lock for each contended record. A request holds at most one lock, so requests cannot deadlock."""

    def __init__(self, limits: Limits) -> None:
        self._locks = KeyedLocks(
            waiters_max=limits.waiters_max, total_max=limits.contended_max, limit_name="record_locks"
        )
        self.limit = self._locks.limit
        self._holders: dict[Call, bytes] = {}
        self._reservations: dict[Hashable, _Reservation] = {}

    @property
    def has_reservations(self) -> bool:
        """Whether any request has reserved folders."""
        return bool(self._reservations)

    def reservations_against(self, owner: Hashable, written: Collection[bytes]) -> list[asyncio.Event]:
        """Return the releases that a request must wait for before it writes these keys.

        A request with a reservation waits for nothing, so requests cannot deadlock.
        """
        if owner in self._reservations:
            return []
        return [
            released
            for prefixes, released in self._reservations.values()
            if any(key in prefixes or not prefixes.isdisjoint(ancestors_of(key)) for key in written)
        ]

    async def reserve(self, call: Call, key: bytes, folders: Iterable[bytes]) -> bool:
        """Reserve folders and the key of a lost conflict, after waiting in that key's queue if nothing is reserved yet.

        Return False if the request had reserved the key already. Raises Overloaded.
        """
        if call not in self._reservations:
            await self.join(call, key)
            self._reservations[call] = _Reservation(set(), asyncio.Event())
        prefixes = self._reservations[call].prefixes
        is_new = key not in prefixes
        prefixes.update((key, *folders))
        return is_new

    def contended_key(self, call: Call | None, batch: Batch) -> bytes | None:
        """Return a storage key that `batch` writes and that other requests are queued for, or None.

        This request must join that queue before it proposes the batch. call: None for a remote batch.
        """
        if not self._locks or call in self._holders:
            return None
        return next((key for key in batch.written if key.hex() in self._locks), None)

    async def join(self, call: Call, key: bytes) -> bool:
        """Wait for the lock of a record. Return False if the request holds that lock already. Raises Overloaded."""
        if call in self._reservations:
            return await self.reserve(call, key, ())
        if self._holders.get(call) == key:
            return False
        self.leave(call)
        await self._locks.acquire(key.hex(), call.deadline.at)
        self._holders[call] = key
        return True

    def leave(self, call: Call) -> None:
        """Release the request's lock and its reservation, if it has them."""
        if self._reservations:
            self._release(call)
        if (key := self._holders.pop(call, None)) is not None:
            self._locks.release(key.hex())

    async def wait_for_folders(self, secondary: str, batch: Batch, timeout_s: float) -> None:
        """Hold back a performance secondary's batch while it writes below reserved folders. Raises Overloaded."""
        try:
            async with asyncio.timeout(timeout_s):
                for released in self.reservations_against(_owner(secondary, batch), batch.written):
                    await released.wait()
        except TimeoutError:
            raise Overloaded("the folder is reserved for another write, and nothing was changed: retry") from None

    def note_outcome(self, secondary: str, batch: Batch, outcome: Outcome) -> None:
        """Reserve the folders of a secondary's batch when it loses its second conflict on a listing in a row.

        The first conflict reserves nothing, because its usual cause is a copy that lags.
        """
        if not batch.ranges:
            return
        owner = _owner(secondary, batch)
        folders = {listed.prefix for listed in batch.ranges}
        if not isinstance(outcome, Conflicted):
            self._release(owner)
        elif outcome.key in folders:
            is_repeated = owner in self._reservations
            self._release(owner)
            reservation = self._reservations[owner] = _Reservation(folders if is_repeated else set(), asyncio.Event())
            asyncio.get_running_loop().call_later(SECONDARY_RETRY_S, self._expire, owner, reservation)

    def _expire(self, owner: Hashable, reservation: _Reservation) -> None:
        if self._reservations.get(owner) is reservation:
            self._release(owner)

    def _release(self, owner: Hashable) -> None:
        if (reservation := self._reservations.pop(owner, None)) is not None:
            reservation.released.set()


def _owner(secondary: str, batch: Batch) -> Hashable:
    """Identify the attempts of a secondary's write by the first folder that they list."""
    return secondary, batch.ranges[0].prefix if batch.ranges else b""
