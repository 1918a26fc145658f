"""Load shedding in front of all protocols: consensus goes first, then authenticated requests, then the rest.

Unauthenticated requests wait in a lane that admits a small amount of work in each iteration of the event loop, and are
rejected when the lane is full or too slow. See "Overload" in gateways/DESIGN.md.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from holdfast.gateways.asgi import App, Event, Receive, Scope, Send
from holdfast.gateways.common.call import address_of
from holdfast.gateways.common.limits import HEALTH_WATCHES_MAX, REQUESTS_IN_FLIGHT_MAX, TOKEN_BYTES_MAX
from holdfast.proto.errors import Overloaded

REQUEST_BYTES = 4096
"""The fixed cost of a request, expressed as bytes of input."""

ITERATION_BYTES = 16 * REQUEST_BYTES
"""How many bytes of unauthenticated requests a queue admits per event loop iteration. The last may exceed it."""

UNAUTHENTICATED_IN_FLIGHT_MAX = REQUESTS_IN_FLIGHT_MAX * 3 // 4
"""With this many requests in flight, the remaining capacity is reserved for authenticated ones."""

WAITING_MAX = 4096
WAITING_BYTES_MAX = 64 * 1024 * 1024
"""How many unauthenticated requests may wait in one queue, and how much input they may hold."""

WAIT_CPU_S_MAX = 2.0
"""How long an unauthenticated request may wait for admission, in seconds of the event loop's CPU time.

CPU time is used so that requests are not rejected merely because other processes keep the host busy.
"""

WAIT_S_MAX = 15.0
"""The maximum wall-clock time that a request may wait, for example while the node is full of requests that wait for a
leader.
"""

POLL_S = 0.01
REST_S_MAX = 0.05
RETRY_AFTER_MS = 1000

VERIFIED_S = 10.0
VERIFIED_MAX = 65_536
"""For how long, and for how many credentials, a successful verification is cached.

A cached result only gives a request priority over unauthenticated requests. It never grants access.
"""

HEALTH, UNSEAL, OTHER = "health", "unseal", "unauthenticated"

_SYS = "/holdfast.v1.SysService/"
LANES = {
    **dict.fromkeys(("/v1/sys/health", "/v1/sys/seal-status", "/v1/sys/leader"), HEALTH),
    **dict.fromkeys((f"{_SYS}Health", f"{_SYS}SealStatus", f"{_SYS}Leader"), HEALTH),
    **dict.fromkeys((f"/grpc.health.v1.Health/{method}" for method in ("Check", "List", "Watch")), HEALTH),
    "/holdfast.v1.ReplicaService/ReplicaState": HEALTH,
    **dict.fromkeys(("/v1/sys/unseal", "/v1/sys/init", f"{_SYS}Unseal"), UNSEAL),
}
"""The paths whose unauthenticated requests have their own queues, which a flood on other paths does not fill."""

_TOKEN_HEADERS = frozenset((b"x-holdfast-token", b"x-vault-token", b"x-amz-security-token"))


class _Waiter(NamedTuple):
    admitted: asyncio.Future[bool]
    size: int
    since_cpu_s: float
    since_s: float


class Lane:
    """A FIFO queue that admits `ITERATION_BYTES` at a time, in at most half of the event loop's time.

    has_capacity: whether the node may take another request in the lane. cpu_clock: event loop CPU seconds.
    """

    def __init__(
        self,
        *,
        waiting_max: int,
        has_capacity: Callable[[], bool],
        clock: Callable[[], float],
        cpu_clock: Callable[[], float],
    ) -> None:
        self._waiting_max = waiting_max
        self._has_capacity = has_capacity
        self._clock = clock
        self._cpu_clock = cpu_clock
        self._waiting: deque[_Waiter] = deque()
        self._waiting_bytes = 0
        self._budget = ITERATION_BYTES
        self._scheduled = False

    def is_open(self) -> bool:
        """Return whether a request would be admitted without waiting."""
        return not self._waiting and self._budget > 0 and self._has_capacity()

    async def admit(self, size: int) -> bool:
        """Wait until `size` bytes of input may be processed. Return False if the request is to be rejected."""
        loop = asyncio.get_running_loop()
        if not self._scheduled:
            self._scheduled = True
            loop.call_soon(self._release)
        if self.is_open():
            self._budget -= REQUEST_BYTES + size
            return True
        if len(self._waiting) >= self._waiting_max or self._waiting_bytes + size > WAITING_BYTES_MAX:
            return False
        waiter = _Waiter(loop.create_future(), size, self._cpu_clock(), self._clock())
        self._waiting.append(waiter)
        self._waiting_bytes += size
        return await waiter.admitted

    def _release(self) -> None:
        """Reset the bytes that the queue may admit in this event loop iteration, and admit the oldest requests."""
        self._budget = ITERATION_BYTES
        has_capacity = self._has_capacity()
        if self._waiting:
            self._decide(has_capacity=has_capacity)
        self._scheduled = bool(self._waiting) or self._budget < ITERATION_BYTES
        if not has_capacity and self._scheduled:
            asyncio.get_running_loop().call_later(POLL_S, self._release)
        elif self._scheduled:
            asyncio.get_running_loop().call_soon(self._rest, self._cpu_clock())

    def _rest(self, released_cpu_s: float) -> None:
        """Pause the admission of waiting unauthenticated requests for as long as the last admitted ones took to run.

        This runs right after those requests. An authenticated request needs several iterations of the event loop, and
        would otherwise wait for this queue in each of them.
        """
        used_s = self._cpu_clock() - released_cpu_s
        if self._waiting and used_s:
            asyncio.get_running_loop().call_later(min(used_s, REST_S_MAX), self._release)
        else:
            self._release()

    def _decide(self, *, has_capacity: bool) -> None:
        oldest_cpu_s, oldest_s = self._cpu_clock() - WAIT_CPU_S_MAX, self._clock() - WAIT_S_MAX
        while self._waiting:
            waiter = self._waiting[0]
            expired = waiter.since_cpu_s < oldest_cpu_s or waiter.since_s < oldest_s
            if not waiter.admitted.cancelled():
                if not expired and (self._budget <= 0 or not has_capacity):
                    return
                waiter.admitted.set_result(not expired)
                self._budget -= 0 if expired else REQUEST_BYTES + waiter.size
            self._waiting.popleft()
            self._waiting_bytes -= waiter.size


class Credentials:
    """Tells whether a request carries a credential that this node knows.

    knows_token: takes a token and the client's address. signing_token: takes a request and its body, and returns the
    token of the AWS access key that signed them, or "".
    """

    def __init__(
        self,
        *,
        knows_token: Callable[[str, str], Awaitable[bool]],
        signing_token: Callable[[Scope, bytes], Awaitable[str]],
        clock: Callable[[], float],
    ) -> None:
        self._knows_token = knows_token
        self._signing_token = signing_token
        self._clock = clock
        self._verified: set[int] = set()
        """The recently verified credentials, as hashes so that no token stays in memory."""
        self._expires_s = 0.0

    async def verify(self, scope: Scope) -> bool:
        """Return whether the request's headers have a valid token."""
        return await self._verify_token(_token(scope), scope)

    async def verify_signature(self, scope: Scope, body: bytes) -> bool:
        """Return whether a valid access key signed the request with this body. A key's id proves nothing: it is not
        secret."""
        if len(body) > ITERATION_BYTES:
            return False
        return await self._verify_token((await self._signing_token(scope, body)).encode(), scope)

    async def _verify_token(self, credential: bytes, scope: Scope) -> bool:
        if not 0 < len(credential) <= TOKEN_BYTES_MAX:
            return False
        now_s = self._clock()
        if now_s > self._expires_s or len(self._verified) >= VERIFIED_MAX:
            self._verified.clear()
            self._expires_s = now_s + VERIFIED_S
        if hash(credential) in self._verified:
            return True
        known = await self._knows_token(credential.decode("latin-1").strip(), address_of(scope.get("client")))
        if known:
            self._verified.add(hash(credential))
        return known


def _token(scope: Scope) -> bytes:
    """Return the token in the request's headers; empty if there is none."""
    token = b""
    for name, value in scope["headers"]:
        if name in _TOKEN_HEADERS and value:
            token = value
            break
        if name == b"authorization" and value[:7].lower() == b"bearer ":
            token = value[7:]
    return token


class LoadShedder:
    """An ASGI application around `app`. It rejects a request by raising Overloaded from `receive`, so each gateway
    returns the error in its own protocol.

    overdue: whether consensus is waiting for the event loop. has_capacity: whether the node may take another
    unauthenticated request. on_request: called for every request. on_shed: called with the lane of a rejected request.
    """

    def __init__(
        self,
        app: App,
        credentials: Credentials,
        *,
        overdue: Callable[[], bool],
        has_capacity: Callable[[], bool],
        on_request: Callable[[], None],
        on_shed: Callable[[str], None],
        clock: Callable[[], float],
        cpu_clock: Callable[[], float] = time.thread_time,
    ) -> None:
        self._app = app
        self._credentials = credentials
        self._overdue = overdue
        self._on_request = on_request
        self._on_shed = on_shed
        self._lanes = {
            HEALTH: Lane(waiting_max=HEALTH_WATCHES_MAX, has_capacity=lambda: True, clock=clock, cpu_clock=cpu_clock),
            UNSEAL: Lane(waiting_max=WAITING_MAX, has_capacity=lambda: True, clock=clock, cpu_clock=cpu_clock),
            OTHER: Lane(waiting_max=WAITING_MAX, has_capacity=has_capacity, clock=clock, cpu_clock=cpu_clock),
        }

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        self._on_request()
        if self._overdue():
            await self._yield_to_consensus()
        lane = None if await self._credentials.verify(scope) else LANES.get(scope["path"], OTHER)
        shed, first = False, True

        async def paced() -> Event:
            nonlocal shed, first, lane
            if not shed:
                event = await receive()
                # A signature covers the body, and verifying it is only worth its cost if the request would wait.
                would_wait, first = first and lane == OTHER and not self._lanes[OTHER].is_open(), False
                if would_wait and await self._credentials.verify_signature(scope, event.get("body", b"")):
                    lane = None
                if lane is not None and event["type"] == "http.request":
                    size = len(event.get("body", b"")) + len(scope["raw_path"]) + len(scope["query_string"])
                    shed = not await self._lanes[lane].admit(size)
                    if shed:
                        self._on_shed(lane)
                if self._overdue():
                    await self._yield_to_consensus()
                if not shed:
                    return event
            raise Overloaded(
                "this node is overloaded and rejects requests without a valid token first: retry, or use another node",
                retry_after_ms=RETRY_AFTER_MS,
            )

        await self._app(scope, paced, send)

    async def _yield_to_consensus(self) -> None:
        for _ in iter(self._overdue, False):
            await asyncio.sleep(0)
