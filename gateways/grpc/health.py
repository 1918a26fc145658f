"""grpc.health.v1: every service is SERVING while the node is active or standby."""
# ruff: noqa: N802 - method names are the protocol's

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from grpc_health.v1 import health_pb2 as pb

from holdfast.cluster.beat import until_beat_s
from holdfast.gateways.common.call import Call
from holdfast.gateways.common.health import SERVING_STATES
from holdfast.gateways.common.limits import HEALTH_WATCHES_MAX
from holdfast.gateways.grpc.rpc import probe, streaming_rpc
from holdfast.proto.errors import HoldfastError, NotFound, Overloaded

SERVICE = pb.DESCRIPTOR.services_by_name["Health"]

REFRESH_INTERVAL_S = 0.5
"""How often the state is polled while a watch is open, for changes that trigger no `refresh`."""

_Status = pb.HealthCheckResponse
_METHODS: Any = SERVICE.methods_by_name
_Listed: Callable[..., Message] = GetMessageClass(_METHODS["List"].output_type)  # missing from the type stubs


class GrpcHealth:
    """The gRPC health service. Call `refresh` after a change of state; polling detects other changes.

    services: full service names. state: returns a key of `HEALTH_STATUS`. watches_max: the limit on watches.
    """

    def __init__(
        self, *, services: Sequence[str], state: Callable[[], str], watches_max: int = HEALTH_WATCHES_MAX
    ) -> None:
        self._services = frozenset(("", *services))
        self._state = state
        self._watches_max = watches_max
        self._watches = 0
        self._status: int = _Status.NOT_SERVING
        self._changed = asyncio.Event()
        self._refresh_requested = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Publish the current state and start following it."""
        self._publish(serving=self._serves())
        self._task = asyncio.create_task(self._follow(), name="health")

    async def stop(self) -> None:
        """Report NOT_SERVING from now on, so that load balancers use other nodes."""
        if (task := self._task) is not None:
            self._task = None
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        self._publish(serving=False)

    def refresh(self) -> None:
        """Trigger a check of the state. Does not block."""
        self._refresh_requested.set()

    async def _follow(self) -> None:
        while True:
            try:
                async with asyncio.timeout(until_beat_s(REFRESH_INTERVAL_S) if self._watches else None):
                    await self._refresh_requested.wait()
            except TimeoutError:
                pass
            self._refresh_requested.clear()
            self._publish(serving=self._serves())

    def _read_status(self) -> int:
        if self._task is not None:
            self._publish(serving=self._serves())
        return self._status

    def _serves(self) -> bool:
        try:
            return self._state() in SERVING_STATES
        except HoldfastError:  # consensus has stopped or failed
            return False

    def _publish(self, *, serving: bool) -> None:
        shown = _Status.SERVING if serving else _Status.NOT_SERVING
        if shown != self._status:
            self._status = shown
            self._changed.set()
            self._changed = asyncio.Event()

    @probe
    async def Check(self, message: pb.HealthCheckRequest, call: Call) -> pb.HealthCheckResponse:
        if message.service not in self._services:
            raise NotFound("this node does not implement the service")
        return _Status(status=self._read_status())

    @probe
    async def List(self, message: Message, call: Call) -> Message:
        status = self._read_status()
        return _Listed(statuses={name: _Status(status=status) for name in self._services})

    @streaming_rpc(lasts_s=math.inf, counted=False)
    async def Watch(self, message: pb.HealthCheckRequest, call: Call) -> AsyncIterator[pb.HealthCheckResponse]:
        if self._watches >= self._watches_max:
            raise Overloaded(f"{self._watches_max} health watches are already open on this node: use Check")
        known = message.service in self._services
        self._watches += 1
        try:
            self._read_status()
            self.refresh()  # starts the polling
            while True:
                changed = self._changed
                yield _Status(status=self._status if known else _Status.SERVICE_UNKNOWN)
                await changed.wait()
        finally:
            self._watches -= 1
