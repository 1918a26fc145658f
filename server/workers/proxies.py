"""A worker's side of the link: stand-ins for the consensus module, the rate limits and the rest of the main process."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Hashable, Sequence
from typing import Any

from holdfast.cluster.raft.consensus import Listener, Outcome, RoleListener
from holdfast.cluster.runtime import Runtime
from holdfast.common import json_worker
from holdfast.common.clock import elapsed_s
from holdfast.common.json_codec import is_expensive_value
from holdfast.common.tasks import BackgroundTasks
from holdfast.core import response_codec
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.quotas.token_buckets import Exhausted, Limit
from holdfast.core.request import Request, Response
from holdfast.proto.errors import HoldfastError, NoLeader, Sealed
from holdfast.server.members.forwarding import encode_request, unpack_outcome
from holdfast.server.workers.link import Link
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Precondition, Record
from holdfast.storage.keyring import Keyring

RECENT_RECORDS_MAX, RECENT_RECORD_BYTES_MAX = 2048, 4096
"""The number and size of the records that a worker remembers. A request reads its records twice to validate them."""

FETCHES_MAX = 64
"""The number of records that a worker requests at once. The byte budget counts a record only after it has arrived."""


class ConsensusProxy:
    """The part of `Consensus` that `Core` uses in a worker. A worker holds no lease and sees no pending proposals."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._listeners: list[Listener] = []
        self._next_barrier: list[asyncio.Future[HoldfastError | None]] = []
        """The requests that wait for a read barrier that has not been sent yet."""
        self._next_timeout_s = 0.0
        self._tasks = BackgroundTasks()
        self._fetches = asyncio.Semaphore(FETCHES_MAX)
        self._recent: OrderedDict[bytes, list[Record | None]] = OrderedDict()
        """Recently read records by key. The list is empty during the read, so a change meanwhile removes it too."""
        self._delays: Sequence[bool] = (False, False)
        """What the main process last reported for `is_far` and `has_slower_disk`."""
        link.handlers["applied"] = self._applied
        link.handlers["delays"] = self._adopt_delays

    def subscribe(self, listener: Listener) -> Callable[[], None]:
        """Register a listener for applied changes, and return a function that unregisters it."""
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    def on_role_change(self, listener: RoleListener) -> Callable[[], None]:
        """Ignore the listener: Raft role changes affect only request forwarding, which the main process does."""
        return lambda: None

    def current(self) -> bool:
        """Return False, so that reads wait for a read barrier: a worker may not have seen the latest writes yet."""
        return False

    def is_far(self) -> bool:
        """Return whether the node was recently far from its leader."""
        return self._delays[0]

    def has_slower_disk(self) -> bool:
        """Return whether the node recently had a slower disk than its leader."""
        return self._delays[1]

    def _adopt_delays(self, delays: Sequence[bool]) -> None:
        self._delays = delays

    def overdue(self) -> bool:
        """Return False: this process has no consensus timers."""
        return False

    async def get(self, key: bytes) -> Record | None:
        """Return a record of the node's applied state."""
        if recent := self._recent.get(key):
            return recent[0]
        recent = self._recent[key] = []
        if len(self._recent) > RECENT_RECORDS_MAX:
            self._recent.popitem(last=False)
        async with self._fetches:
            fields = await self._link.call("get", key)
        record = None if fields is None else Record(*fields)
        if record is None or len(record.value) <= RECENT_RECORD_BYTES_MAX:
            recent.append(record)
        return record

    def clear_caches(self) -> None:
        """Drop the recently read records."""
        self._recent.clear()

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values of several records for a `BulkView`. One that is too large for it is truncated."""
        values: list[bytes | None] = await self._link.call("values", keys)
        return values

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[tuple[bytes, bool, bool]]:
        """List the encrypted segments directly below a key."""
        return [*map(tuple, await self._link.call("children", prefix, after, limit))]

    async def duplicate_of(self, request_key: bytes) -> bytes | None:
        """Return the recorded response of an applied request id."""
        response: bytes | None = await self._link.call("duplicate_of", request_key)
        return response

    async def read_barrier(self, *, timeout_s: float) -> None:
        """Wait until this process has been told of every write that was acknowledged before this call.

        The requests of one event loop iteration share a barrier, which is sent after all of them have arrived.
        """
        loop = asyncio.get_running_loop()
        expires_at = loop.time() + timeout_s
        while True:
            if not self._next_barrier:
                self._next_timeout_s = timeout_s
                self._tasks.spawn(self._send_barrier())
            elif timeout_s < self._next_timeout_s:
                self._next_timeout_s = timeout_s
            passed = loop.create_future()
            self._next_barrier.append(passed)
            if (error := await passed) is None:
                return
            timeout_s = expires_at - loop.time()
            if not isinstance(error, NoLeader) or timeout_s <= 0:  # otherwise another request's timeout has passed
                raise type(error)(error.message, retry_after_ms=error.retry_after_ms, details=error.details)

    async def _send_barrier(self) -> None:
        waiting, self._next_barrier = self._next_barrier, []
        error = None
        try:
            await self._link.call("read_barrier", self._next_timeout_s)
        except HoldfastError as failure:
            error = failure
        for passed in waiting:
            if not passed.done():
                passed.set_result(error)

    def _applied(self, revision: int, changed: Sequence[bytes]) -> None:
        for key in changed:
            self._recent.pop(key, None)
        for listener in self._listeners:
            listener(revision, changed)


class MainProxy:
    """Implements `MainProcess` and `MainAudit`, and holds the data keys that the main process sends.

    worker: this worker's number, from 1.
    """

    def __init__(self, link: Link, worker: int, runtime: Runtime) -> None:
        self._link = link
        self._runtime = runtime
        self.worker = worker
        self.accepts_batches = self.is_secondary = False
        self._barrier: Barrier | None = None
        self._sealed = False
        link.handlers["keys"] = self._adopt_keys

    def barrier(self) -> Barrier:
        """Return the open barrier. Raises Sealed."""
        if self._barrier is None:
            raise Sealed("this node is sealed: unseal it with `holdfast operator unseal`, or use another node")
        return self._barrier

    def drop_keys(self) -> None:
        """Drop the keys permanently."""
        barrier, self._barrier, self._sealed = self._barrier, None, True
        if barrier is not None:
            barrier.close()

    def _adopt_keys(self, exported: bytes, fence: Sequence[Any] | None) -> None:
        assert not self._sealed, "the main process sends no keys after it has sealed"
        keyring, precondition = Keyring.from_data_keys(exported), None if fence is None else Precondition(*fence)
        if self._barrier is None:
            self._barrier = Barrier(keyring, self._runtime.random_bytes, fence=precondition, refresh=self._refresh_keys)
            return
        assert precondition is not None, "a rotated keyring is stored"
        self._barrier.adopt(keyring, precondition)

    async def _refresh_keys(self) -> None:
        await self._link.call("refresh_keys")

    async def synchronize(self) -> None:
        """Wait until this process has been told of all that the node has applied. Raises if the node may not serve."""
        await self._link.call("synchronize")

    async def handle(self, request: Request) -> Response:
        """Serve a request that this worker has not looked at in the main process."""
        return await self._send("handle", request)

    async def authenticate(self, request: Request) -> None:
        """Call `Core.authenticate` in the main process."""
        await self._send("authenticate", request)

    async def hand_over(self, request: Request) -> Response:
        """Serve a request that this worker has counted in the main process."""
        return await self._send("hand_over", request)

    async def _send(self, name: str, request: Request) -> Response:
        sent_s = elapsed_s()
        payload = await json_worker.run_if(is_expensive_value(request.data), encode_request, request)
        return await response_codec.decode_async(await self._link.call(name, payload, sent_s, request.node_retries))

    async def submit(self, submission: bytes, timeout_s: float, *, is_retried: bool) -> Outcome:
        """Have the main process pass a batch to the leader."""
        return unpack_outcome(await self._link.call("submit", submission, elapsed_s() + timeout_s, is_retried))

    async def start_chain(self, device: str, chain: str) -> None:
        """Record in the node's audit chain that a chain of this worker has started."""
        await self._link.call("start_chain", device, chain)

    def end_chain(self, chain: str, lines: int) -> None:
        """Record in the node's audit chain how many lines a chain of this worker has."""
        self._link.notify("end_chain", chain, lines)

    async def record(self, device: str, entries: Sequence[bytes]) -> None:
        """Append entries to the node's own audit chain."""
        await self._link.call("record", device, entries)


class RateLimiterProxy(RateLimiter):
    """Selects the quotas in the worker, and takes tokens from the buckets of the main process."""

    def __init__(self, link: Link, *, runtime: Runtime, on_rejected: Callable[[str, str], None]) -> None:
        super().__init__(runtime=runtime, on_rejected=on_rejected)
        self._link = link

    async def take(self, buckets: Sequence[tuple[Hashable, Limit]]) -> Exhausted | None:
        """Take a token from all of these buckets or from none."""
        exhausted = await self._link.call("take_tokens", buckets)
        return None if exhausted is None else Exhausted(*exhausted)

    async def take_all(self, requests: Sequence[Sequence[tuple[Hashable, Limit]]]) -> list[Exhausted | None]:
        """Call `take` with the buckets of each request, in one round trip."""
        return await asyncio.gather(*map(self.take, requests))
