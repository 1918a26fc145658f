"""Open-loop HTTP/1.1 clients with timeouts and retries. As in real clients, a timeout closes the connection."""

import asyncio
import itertools
import random
import time
from collections import deque
from typing import NamedTuple

from holdfast.benchmarks.fleet.cluster import HttpCluster, build_request
from holdfast.benchmarks.wire.contract import Call, Connection, ConnectionLost, WireResponse

CONNECTIONS_MAX = 4000
"""The size of a pool. An attempt that finds no connection fails, as one that the server has rejected."""

BACKOFF_S = 1.0, 1.5
"""The range of the pause before a retry."""

NOT_SENT = "no free connection"

_OPENED_AT_ONCE = 60


class Result(NamedTuple):
    """An operation with its retries. The times are monotonic, and `failure` is empty on success."""

    due_s: float
    done_s: float
    failure: str


class Clients:
    """The connection pool of one tenant, spread over all nodes."""

    def __init__(self, cluster: HttpCluster, *, timeout_s: float, retries: int = 0) -> None:
        self._cluster = cluster
        self._timeout_s = timeout_s
        self._retries = retries
        self._addresses = itertools.cycle(cluster.addresses)
        self._rng = random.Random(1)
        self._idle = deque[Connection]()
        self._busy = 0
        self._size = CONNECTIONS_MAX
        self.lag_s = 0.0
        """The longest delay with which the generator started an operation."""
        self.sent = 0
        """The number of attempts that got a connection."""

    def __enter__(self) -> Clients:
        return self

    def __exit__(self, *_error: object) -> None:
        for connection in self._idle:
            connection.close()

    async def fill(self, size: int) -> None:
        """Limit the pool to `size` connections, and open them."""
        self._size = min(size, CONNECTIONS_MAX)
        probe = build_request("sys/seal-status", "")
        while missing := self._size - len(self._idle):
            opened = self._cluster.connect_everywhere(min(missing, _OPENED_AT_ONCE))
            self._idle += opened
            await asyncio.gather(*(_exchange(connection, probe) for connection in opened))

    async def at_rate(self, call: Call, per_s: float, seconds: float) -> list[Result]:
        """Start operations on schedule, whether or not earlier ones have finished."""
        began_s = time.monotonic()
        async with asyncio.TaskGroup() as group:
            tasks = []
            for number in range(max(1, round(per_s * seconds))):
                due_s = began_s + number / per_s
                if (wait_s := due_s - time.monotonic()) > 0:
                    await asyncio.sleep(wait_s)
                tasks.append(group.create_task(self.send(call, due_s)))
        return [task.result() for task in tasks]

    async def measure_capacity(self, call: Call, in_flight: int, seconds: float) -> float:
        """Return the successes per second of a closed loop."""
        began_s = time.monotonic()

        async def repeat() -> int:
            successes = 0
            while (now_s := time.monotonic()) < began_s + seconds:
                successes += not (await self.send(call, now_s)).failure
            return successes

        return sum(await asyncio.gather(*(repeat() for _ in range(in_flight)))) / (time.monotonic() - began_s)

    async def send(self, call: Call, due_s: float) -> Result:
        """Run one operation."""
        self.lag_s = max(self.lag_s, time.monotonic() - due_s)
        response = await self._attempt(call)
        for _ in range(self._retries):
            if response.again:
                await asyncio.sleep(self._rng.uniform(*BACKOFF_S))
                response = await self._attempt(call)
        return Result(due_s, time.monotonic(), response.failure or call.wrong(response.body))

    async def _attempt(self, call: Call) -> WireResponse:
        if self._busy >= self._size:
            return WireResponse(NOT_SENT, b"", again=True)
        self._busy += 1
        self.sent += 1
        connection = None
        try:
            connection = self._idle.popleft() if self._idle else self._cluster.connect_to([next(self._addresses)], 1)[0]
            async with asyncio.timeout(self._timeout_s):
                response = await _exchange(connection, call)
            self._idle.append(connection)
            connection = None
            return response
        except TimeoutError:
            return WireResponse("timeout", b"", again=True)
        except ConnectionLost:
            return WireResponse("connection lost", b"", again=True)
        finally:
            self._busy -= 1
            if connection is not None:
                connection.close()


async def _exchange(connection: Connection, call: Call) -> WireResponse:
    """Send a request that fits in the socket's buffer, and wait for its response."""
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(connection.fileno(), readable.set)
    try:
        connection.send(call)
        while True:
            connection.flush()
            await readable.wait()
            readable.clear()
            if responses := connection.receive():
                return responses[0][1]
    finally:
        loop.remove_reader(connection.fileno())
