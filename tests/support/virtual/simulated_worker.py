"""A worker of a simulated node: the product's request path and supervisor, over a link in memory that can be paused."""

import asyncio
import dataclasses
import random
from collections import deque
from typing import Any

from support.virtual.replication_sim.cluster import TIMEOUT_S, Cluster

from holdfast.core.assembly import Settings
from holdfast.core.request import Operation, Request, Response
from holdfast.gateways.common.shedding import WAITING_MAX, Lane
from holdfast.proto.errors import OutcomeUnknown, Unavailable
from holdfast.server.assembly.workers import collect_worker_parts
from holdfast.server.audit.settings import OwnPaths, device_settings
from holdfast.server.config import AuditSettings
from holdfast.server.telemetry.metrics import Metrics
from holdfast.server.workers.link import Link
from holdfast.server.workers.process import WorkerProcess
from holdfast.server.workers.routes import worker_engines
from holdfast.server.workers.worker_core import WorkerCore

LATENCY_S_MAX = 0.001


class _Pipe(asyncio.Transport):
    """One direction of a link. It delivers in order, and only while the worker runs."""

    def __init__(self, worker: SimulatedWorker, receiver: Link, rng: random.Random) -> None:
        super().__init__()
        self._worker, self._receiver, self._rng = worker, receiver, rng
        self._waiting: deque[bytes] = deque()

    def write(self, data: Any) -> None:
        self._waiting.append(data)
        if b"\xa6submit" in data:  # the call's name in msgpack
            self._worker.note_batch()
        asyncio.get_running_loop().call_later(self._rng.uniform(0, LATENCY_S_MAX), self.deliver)

    def deliver(self) -> None:
        while self._waiting and not self._worker.is_paused and self._worker.is_alive:
            self._receiver.data_received(self._waiting.popleft())

    def is_closing(self) -> bool:
        return not self._worker.is_alive


class SimulatedWorker:
    """A worker of an unsealed node. Create it in the node's process, with `start`.

    A pause holds back the link in both directions, while the worker still takes requests. That includes the worst order
    after SIGCONT, in which it reads its clients' sockets before its link.
    """

    def __init__(self, cluster: Cluster, rng: random.Random) -> None:
        self._cluster, node = cluster, cluster.running_node()
        self._supervisor = supervisor = node.base.workers
        self.is_alive, self.is_paused = True, False
        self.batches = 0
        self._next_batch: asyncio.Event | None = None
        self._requests: dict[asyncio.Task[Response], None] = {}
        self._process = WorkerProcess(1, cluster.report_fatal)
        self._link = Link(on_closed=lambda: None, on_fatal=cluster.report_fatal)
        self._pipes = _Pipe(self, self._link, rng), _Pipe(self, self._process.link, rng)
        self._process.link.connection_made(self._pipes[0])
        self._link.connection_made(self._pipes[1])
        self._core = core = WorkerCore(
            self._link,
            node_id=cluster.name,
            worker=1,
            engines=worker_engines(hsm=False),
            metrics=Metrics(version="0"),
            runtime=node.base.runtime,
            audit=device_settings(AuditSettings(), cluster.name, OwnPaths()),
            on_audit_outage=lambda: None,
            settings=Settings(),
        )
        self._link.handlers |= {
            "clock": lambda _offset_s: None,
            "hints": lambda hints: setattr(core.main, "accepts_batches", hints["accepts_batches"]),
            "seal": core.seal,
        }
        clock = asyncio.get_running_loop().time
        lane = Lane("handover", waiting_max=WAITING_MAX, has_capacity=lambda: True, clock=clock, cpu_clock=lambda: 0.0)
        parts = collect_worker_parts(node.base, node.consensus, node.audit, node.leader, node.requests, app=None)
        supervisor._connect(self._process, dataclasses.replace(parts, unauthenticated=lane))
        supervisor._workers[1] = self._process

    @classmethod
    async def start(cls, cluster: Cluster, rng: random.Random) -> SimulatedWorker:
        """Start a worker, and return it once it has the keys."""

        async def start() -> SimulatedWorker:
            worker = cls(cluster, rng)
            await worker._core.main.synchronize()
            return worker

        return await cluster.run(start())

    async def request(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Response:
        """Serve a request. Raises OutcomeUnknown if the worker is killed first."""
        if not self.is_alive:
            raise Unavailable("the worker is down")
        self._supervisor._send_hints()
        more.setdefault("timeout_s", TIMEOUT_S)
        task = self._cluster.spawn(
            self._core.handle(Request(operation=Operation(operation), path=path, data=data or {}, **more))
        )
        self._requests[task] = None
        task.add_done_callback(self._requests.pop)
        await asyncio.wait({task})
        if task.cancelled():
            raise OutcomeUnknown("the worker was killed")
        return task.result()

    def note_batch(self) -> None:
        self.batches += 1
        if self._next_batch is not None:
            self.is_paused = True
            self._next_batch.set()

    async def pause_at_next_batch(self) -> None:
        """Pause the worker when it has evaluated a write, before its batch reaches the main process."""
        self._next_batch = asyncio.Event()
        try:
            await self._next_batch.wait()
        finally:
            self._next_batch = None

    def resume(self) -> None:
        self.is_paused = False
        for pipe in self._pipes:
            pipe.deliver()

    def kill(self) -> None:
        if self.is_alive:
            self.is_alive = False
            for task in self._requests:
                task.cancel()
            del self._supervisor._workers[1]
            self._supervisor._services.pop(self._process).close()
            self._process.link.connection_lost(None)
            self._link.connection_lost(None)
