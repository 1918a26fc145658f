"""Load shedding in front of all protocols: consensus goes first, then authenticated requests, then the rest.

Unauthenticated requests wait in a lane that admits a small amount of work in each iteration of the event loop, and are
rejected when the lane is full or too slow. See "Overload" in gateways/DESIGN.md.
"""

import asyncio
import time
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from google.protobuf.message import DecodeError

from holdfast.core.fairness.limit import Limit
from holdfast.core.fairness.queue import NODE, FairQueue, Tenant
from holdfast.gateways.asgi import App, Event, Receive, Scope, Send
from holdfast.gateways.common.call import address_of
from holdfast.gateways.common.limits import HEALTH_WATCHES_MAX, TOKEN_BYTES_MAX
from holdfast.proto.errors import Overloaded
from holdfast.proto.v1.logical_pb2 import ExecuteRequest

REQUEST_BYTES = 4096
"""The fixed cost of a request, expressed as bytes of input."""

ITERATION_BYTES = 16 * REQUEST_BYTES
"""How many bytes of unauthenticated requests a queue admits per event loop iteration. The last may exceed it."""

WAITING_MAX = 4096
WAITING_BYTES_MAX = 64 * 1024 * 1024
"""How many unauthenticated requests may wait in one queue, and how much input the large ones may hold."""

WAIT_S_MAX = 15.0
"""How long an unauthenticated request may wait for admission: half of the default timeout."""

BACKLOG_S = 1.0
"""Once a request has waited this long, its mount's newest go first, because their clients will wait the longest."""

DEPARTURES_MAX = 32
DEPARTURE_S = 2.0
SHORT_WAIT_S = 0.5
"""Once this many of a mount's clients have given up after more than `DEPARTURE_S`, its requests wait only a short time.

A rejection keeps the connection, whereas a client's timeout costs another TLS handshake. A prompt one also lets the
clients' retries end soon after the overload.
"""

CALM_S = 2.0
"""Departures are forgotten when the queue is empty and no wait has been abandoned for this long."""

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
_NAMESPACE_HEADERS = frozenset((b"x-holdfast-namespace", b"x-vault-namespace"))

_EXECUTE = "/holdfast.v1.LogicalService/Execute"
_GRPC_PREFIX_BYTES = 5


class _Waiter(NamedTuple):
    admitted: asyncio.Future[bool]
    size: int
    tenant: Tenant
    since_s: float


class Lane:
    """A fair queue that admits `ITERATION_BYTES` at a time, in at most half of the event loop's time.

    has_capacity: whether the node may take another request in the lane. cpu_clock: event loop CPU seconds.
    """

    def __init__(
        self,
        name: str,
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
        self._queue = FairQueue[_Waiter]()
        self._waiting: OrderedDict[_Waiter, None] = OrderedDict()
        """The requests in the queue, the oldest first."""
        self.limit = Limit(f"{name}_queue", waiting_max, self._queue.__len__, consumers=self._queue.consumers)
        self._waiting_bytes = 0
        self._departures = Counter[Tenant]()
        self._calm_at_s = 0.0
        self._budget = ITERATION_BYTES
        self._scheduled = False

    def is_open(self) -> bool:
        """Return whether a request would be admitted without waiting."""
        return not self._waiting and self._budget > 0 and self._has_capacity()

    async def admit(self, size: int, tenant: Tenant = NODE) -> bool:
        """Wait until `size` bytes of input may be processed. Return False if the request is to be rejected."""
        loop = asyncio.get_running_loop()
        if not self._scheduled:
            self._scheduled = True
            loop.call_soon(self._release)
        if self.is_open():
            self._budget -= REQUEST_BYTES + size
            return True
        if size > REQUEST_BYTES and self._waiting_bytes + size > WAITING_BYTES_MAX:
            self.limit.note_reached()
            return False
        if not self._waiting and self._clock() >= self._calm_at_s:
            self._departures.clear()
        waiter = _Waiter(loop.create_future(), size, tenant, self._clock())
        self._queue.push(tenant, waiter)
        self._waiting[waiter] = None
        self._waiting_bytes += size
        if len(self._waiting) > self._waiting_max:
            self._end_wait(self._queue.evict(), admitted=False)
        try:
            return await waiter.admitted
        finally:
            if waiter in self._queue:  # the client has left
                self._departures[tenant] += self._clock() - waiter.since_s > DEPARTURE_S
                self._abandon(waiter)

    def _release(self) -> None:
        """Reset the bytes that the queue may admit in this event loop iteration, and admit the next requests."""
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
        self._expire()
        while has_capacity and self._budget > 0 and (waiter := self._queue.pop()) is not None:
            self._queue.release(waiter.tenant)  # a lane shares turns, not slots
            self._budget -= REQUEST_BYTES + waiter.size
            self._end_wait(waiter, admitted=True)

    def _expire(self) -> None:
        while self._waiting:
            oldest = next(iter(self._waiting))
            waited_s = self._clock() - oldest.since_s
            if waited_s <= (WAIT_S_MAX if self._departures[oldest.tenant] < DEPARTURES_MAX else SHORT_WAIT_S):
                if waited_s > BACKLOG_S:
                    self._queue.prefer_newest(oldest.tenant, ITERATION_BYTES // REQUEST_BYTES)
                return
            self._abandon(oldest)

    def _abandon(self, waiter: _Waiter) -> None:
        self._calm_at_s = self._clock() + CALM_S
        self._queue.abandon(waiter)
        self._end_wait(waiter, admitted=False)

    def _end_wait(self, waiter: _Waiter, *, admitted: bool) -> None:
        del self._waiting[waiter]
        self._waiting_bytes -= waiter.size
        if not waiter.admitted.cancelled():
            waiter.admitted.set_result(admitted)
            if not admitted:
                self.limit.note_reached()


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


def _target(scope: Scope, body: bytes) -> tuple[str, str]:
    """Return the namespace and the path of a request. The path is empty unless the protocol is one that logins use."""
    namespace = next((value.decode("latin-1") for name, value in scope["headers"] if name in _NAMESPACE_HEADERS), "")
    if scope["path"].startswith("/v1/"):
        return namespace, scope["path"].removeprefix("/v1/")
    if scope["path"] == _EXECUTE and len(body) <= ITERATION_BYTES:
        with suppress(DecodeError):
            return namespace, ExecuteRequest.FromString(body[_GRPC_PREFIX_BYTES:]).path
    return namespace, ""


def describe_caller(scope: Scope) -> tuple[str, str, str, str]:
    """Return the namespace, path, token and address of a request, as far as its headers show them."""
    namespace, path = _target(scope, b"")
    return namespace, path, _token(scope)[:TOKEN_BYTES_MAX].decode("latin-1").strip(), address_of(scope.get("client"))


class LoadShedder:
    """An ASGI application around `app`. It rejects a request by raising Overloaded from `receive`, so each gateway
    returns the error in its own protocol.

    overdue: whether consensus is waiting for the event loop. has_capacity: whether the node may take another
    unauthenticated request. on_request: called for every request. on_shed: called with the lane of a rejected request.
    find_tenant: takes a namespace and a path.
    """

    def __init__(
        self,
        app: App,
        credentials: Credentials,
        *,
        find_tenant: Callable[[str, str], Awaitable[Tenant]],
        overdue: Callable[[], bool],
        has_capacity: Callable[[], bool],
        on_request: Callable[[], None],
        on_shed: Callable[[str], None],
        clock: Callable[[], float],
        cpu_clock: Callable[[], float] = time.thread_time,
    ) -> None:
        self._app = app
        self._credentials = credentials
        self._find_tenant = find_tenant
        self._overdue = overdue
        self._on_request = on_request
        self._on_shed = on_shed
        new_lane = partial(Lane, clock=clock, cpu_clock=cpu_clock)
        self._lanes = {
            HEALTH: new_lane(HEALTH, waiting_max=HEALTH_WATCHES_MAX, has_capacity=lambda: True),
            UNSEAL: new_lane(UNSEAL, waiting_max=WAITING_MAX, has_capacity=lambda: True),
            OTHER: new_lane(OTHER, waiting_max=WAITING_MAX, has_capacity=has_capacity),
        }
        self.limits = [lane.limit for lane in self._lanes.values()]

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        self._on_request()
        if self._overdue():
            await self._yield_to_consensus()
        lane = None if await self._credentials.verify(scope) else LANES.get(scope["path"], OTHER)
        shed = False
        first = True

        async def paced() -> Event:
            nonlocal shed, first, lane
            if not shed:
                event = await receive()
                # A signature covers the body, and verifying it is only worth its cost if the request would wait.
                would_wait, first = first and lane == OTHER and not self._lanes[OTHER].is_open(), False
                if would_wait and await self._credentials.verify_signature(scope, event.get("body", b"")):
                    lane = None
                if lane is not None and event["type"] == "http.request":
                    shed = not await self._admit(self._lanes[lane], scope, event.get("body", b""))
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

    async def _admit(self, lane: Lane, scope: Scope, body: bytes) -> bool:
        tenant = NODE if lane.is_open() else await self._find_tenant(*_target(scope, body))
        return await lane.admit(len(body) + len(scope["raw_path"]) + len(scope["query_string"]), tenant)

    async def _yield_to_consensus(self) -> None:
        while self._overdue():  # noqa: ASYNC110 - yields to a heartbeat
            await asyncio.sleep(0)
