"""Queues writes that contend for one record although they address different objects, such as a shared counter.

A write joins a record's queue after it has lost a conflict on that record, or if it is about to write a record that
has a queue. The second rule keeps new requests from overtaking the waiting requests. The queues are advisory:
transaction preconditions provide the isolation.

A write that has lost a conflict on a listing joins the queue of that folder. At its head, it *reserves* all that it
listed: other writes below those folders wait until it has finished, and then continue together. They do not join the
queue, which would serialize the writes to a busy folder for as long as they keep arriving.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable
from typing import NamedTuple

from holdfast.core.pipeline.call import Call, Limits
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.storage.batch import Batch
from holdfast.storage.keys import ancestors_of


class _Reservation(NamedTuple):
    prefixes: set[bytes]
    released: asyncio.Event


class RecordQueues:
    """A FIFO lock for each contended record. A request holds at most one lock, so requests cannot deadlock."""

    def __init__(self, limits: Limits) -> None:
        self._locks = KeyedLocks(waiters_max=limits.waiters_max, total_max=limits.in_flight_max)
        self._holders: dict[Call, bytes] = {}
        self._reservations: dict[Call, _Reservation] = {}

    @property
    def has_reservations(self) -> bool:
        """Whether any request has reserved folders."""
        return bool(self._reservations)

    def reservations_against(self, call: Call | None, written: Collection[bytes]) -> list[asyncio.Event]:
        """Return the releases that a request must wait for before it writes these keys.

        A request with a reservation waits for nothing, so requests cannot deadlock.
        """
        if call in self._reservations:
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

        This request must join that queue before it proposes the batch. call: None for a worker process's request.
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
        await self._locks.acquire(key.hex())
        self._holders[call] = key
        return True

    def leave(self, call: Call) -> None:
        """Release the request's lock and its reservation, if it has them."""
        if self._reservations and (reservation := self._reservations.pop(call, None)) is not None:
            reservation.released.set()
        if (key := self._holders.pop(call, None)) is not None:
            self._locks.release(key.hex())
