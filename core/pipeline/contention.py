"""Queues writes that contend for one record although they address different objects, such as a shared counter.

A write joins a record's queue after it has lost a conflict on that record, or if it is about to write a record that
has a queue. The second rule keeps new requests from overtaking the waiting requests. The queues are advisory:
transaction preconditions provide the isolation.
"""

from __future__ import annotations

from holdfast.core.pipeline.call import Call, Limits
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.storage.batch import Batch


class RecordQueues:
    """A FIFO lock for each contended record. A request holds at most one lock, so requests cannot deadlock."""

    def __init__(self, limits: Limits) -> None:
        self._locks = KeyedLocks(waiters_max=limits.waiters_max, total_max=limits.in_flight_max)
        self._holders: dict[Call, bytes] = {}

    def contended_key(self, call: Call | None, batch: Batch) -> bytes | None:
        """Return a storage key that `batch` writes and that other requests are queued for, or None.

        This request must join that queue before it proposes the batch. call: None for a worker process's request.
        """
        if not self._locks or call in self._holders:
            return None
        return next((key for key in batch.written if key.hex() in self._locks), None)

    async def join(self, call: Call, key: bytes) -> bool:
        """Wait for the lock of a record. Return False if the request holds that lock already. Raises Overloaded."""
        if self._holders.get(call) == key:
            return False
        self.leave(call)
        await self._locks.acquire(key.hex())
        self._holders[call] = key
        return True

    def leave(self, call: Call) -> None:
        """Release the request's lock, if it holds one."""
        if (key := self._holders.pop(call, None)) is not None:
            self._locks.release(key.hex())
