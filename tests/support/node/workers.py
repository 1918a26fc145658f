"""Workers in one event loop: each has its own core, connected to a CoreNode by a real link."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import AsyncMock

from support.node.core_node import CoreNode

from holdfast.cluster.runtime import Runtime
from holdfast.core.assembly import Settings
from holdfast.core.audit.devices import AuditDevices
from holdfast.core.audit.engine import audit_mounts
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.request import Request, Response
from holdfast.server.audit.settings import OwnPaths, device_settings
from holdfast.server.config import AuditSettings
from holdfast.server.telemetry.metrics import Metrics
from holdfast.server.workers.link import Link
from holdfast.server.workers.routes import worker_engines
from holdfast.server.workers.service import NodeParts, WorkerService
from holdfast.server.workers.worker_core import WorkerCore


class Worker:
    """One worker. `inbound` is the transport on which it receives: pausing it delays the main process's messages."""

    core: WorkerCore
    service: WorkerService
    link: Link
    inbound: asyncio.Transport

    def __init__(self, node: CoreNode) -> None:
        self._node = node

    async def ask(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Any:
        """Send a request to this worker, and return the response's data."""
        return (await self.core.handle(self._node.request(operation, path, data, **more))).data


class NodeWithWorkers(CoreNode):
    """A node with two workers. handed_over: the requests that its main process has served for them."""

    def __init__(self, audit: AuditSettings | None = None, protected: tuple[str, ...] = (), **settings: Any) -> None:
        runtime = Runtime()
        self._device_settings = device_settings(audit or AuditSettings(), "node", OwnPaths(protected))
        self.audit = AuditDevices(**self._device_settings, node_id="node", runtime=runtime)
        self._limiter = RateLimiter(runtime=Runtime(monotonic=lambda: 0.0))
        super().__init__(
            audit=self.audit,
            system=audit_mounts(self.audit),
            rate_limiter=self._limiter,
            on_clear=lambda: [worker.service.clear_caches() for worker in self.workers],
            **settings,
        )
        self.handed_over: list[Request] = []
        self.workers: list[Worker] = []

    async def add_worker(self) -> None:
        """Connect another worker."""
        worker, loop = Worker(self), asyncio.get_running_loop()
        ours, worker.link = (Link(on_closed=lambda: None, on_fatal=self.runtime.on_fatal) for _ in range(2))
        near, far = socket.socketpair()
        await loop.create_unix_connection(lambda: ours, sock=near)
        worker.inbound, _ = await loop.create_unix_connection(lambda: worker.link, sock=far)
        worker.core = WorkerCore(
            worker.link,
            node_id=self.consensus.node_id,
            worker=len(self.workers) + 1,
            engines=worker_engines(hsm=False),
            metrics=Metrics(version="0"),
            runtime=self.runtime,
            audit=self._device_settings,
            on_audit_outage=lambda: None,
            settings=Settings(),
        )
        worker.core.main.accepts_batches = True
        worker.service = WorkerService(ours, self.create_parts())
        self.workers.append(worker)
        await worker.core.main.synchronize()

    def create_parts(self) -> NodeParts:
        """Return the components of the main process that workers use."""
        return NodeParts(
            check_awake=lambda: None,
            core=self.core,
            app=AsyncMock(),
            leader_address=lambda: "",
            handle=self._handle,
            hand_over=self._hand_over,
            consensus=self.consensus,
            read=self._read,
            barrier=self.open_barrier,
            rate_limiter=self._limiter,
            audit=self.audit,
            send_clients=self.client_recorder.receive,
            role=lambda: self.role,
        )

    async def _handle(self, request: Request) -> Response:
        self.handed_over.append(request)
        return await self.core.handle(request)

    async def _hand_over(self, request: Request) -> Response:
        self.handed_over.append(request)
        return await self.core.handle_for_worker(request)

    def _read(self, key: bytes) -> Any:
        return self.consensus.records.get(key)

    async def close(self) -> None:
        """Stop the workers, then close the node's audit devices."""
        for worker in self.workers:
            worker.inbound.resume_reading()
            await worker.core.close()
            with contextlib.suppress(Exception):
                await worker.core.main.synchronize()
            worker.link.close()
            worker.service.close()
        self.workers.clear()
        await self.audit.close()
        for _ in range(10):  # both ends of each link close
            await asyncio.sleep(0)


@contextlib.asynccontextmanager
async def node_with_workers(**settings: Any) -> AsyncIterator[NodeWithWorkers]:
    """Yield an initialized node with two workers. settings: for CoreNode."""
    node = NodeWithWorkers(**settings)
    await node.bootstrap()
    await node.add_worker()
    await node.add_worker()
    try:
        yield node
    finally:
        await node.close()
