"""Runs a node's workers while it is unsealed, replaces those that fail, and decides who accepts connections."""

import asyncio
import contextlib
import mmap
import os
from contextvars import ContextVar
from functools import partial
from typing import Any

import msgspec
import structlog

import holdfast
from holdfast.cluster.runtime import Runtime
from holdfast.common.memory_file import create_memory_file
from holdfast.common.tasks import BackgroundTasks
from holdfast.core.fairness.limit import LimitState
from holdfast.core.outbound.destinations import Status
from holdfast.core.outbound.fallback_log import Observation
from holdfast.core.request import Request, Response
from holdfast.gateways.common.usage import Usage
from holdfast.proto.errors import Fatal, HoldfastError, from_wire
from holdfast.server.assembly.client_ports import ClientPorts
from holdfast.server.audit.settings import OwnPaths
from holdfast.server.config import NodeConfig, SealSettings
from holdfast.server.members.forwarding import Handle
from holdfast.server.telemetry.log_lines import LineSink
from holdfast.server.workers.messages import Assignment
from holdfast.server.workers.metrics import WorkerMetrics
from holdfast.server.workers.process import PING_S, WorkerProcess
from holdfast.server.workers.relay import serve_relayed
from holdfast.server.workers.service import NodeParts, WorkerService
from holdfast.storage.inconsistency import (
    Inconsistency,
)

EXIT_S = 2.0
"""How long a worker has to send its last responses and exit after sealing or draining. Then it is killed."""

QUERY_S = 1.0
"""How long a scrape waits for a worker's metrics before it uses the previous ones."""

METRICS_PINGS = 10
"""The number of pings between two collections of the workers' metrics. A crash loses the counts since the last one."""

RESTART_S_MIN, RESTART_S_MAX = 0.1, 30.0
"""The bounds of the backoff between attempts to start a worker that keeps failing."""

STABLE_S = 30.0
"""A worker that ran for this long is replaced without backoff."""

_SEALING_PATHS = ("sys/seal", "sys/wrapping/unwrap", "sys/control-group/own/complete")
"""The requests that can seal a node: directly, or after an approval."""

_origin: ContextVar[WorkerProcess | None] = ContextVar("origin", default=None)
"""The worker through which the current request arrived."""

log = structlog.stdlib.get_logger(__name__)


class Supervisor:
    """The workers of one node. It does nothing until `start`."""

    def __init__(self, config: NodeConfig, runtime: Runtime, own_paths: OwnPaths) -> None:
        self._config = config
        self._own_paths = own_paths
        self._runtime = runtime
        self.metrics = WorkerMetrics()
        self.usage = Usage.private()
        """The main process's share of the requests in flight."""
        if config.workers:
            size = Usage.shared_bytes(1 + config.workers)
            self._usage_file = create_memory_file("holdfast-usage")
            os.ftruncate(self._usage_file, size)
            self._usage_memory = memoryview(mmap.mmap(self._usage_file, size))
            self.usage = Usage.shared(self._usage_memory, 0)
        self._workers: dict[int, WorkerProcess] = {}
        self._services: dict[WorkerProcess, WorkerService] = {}
        self._unsealed = asyncio.Event()
        self._readiness_changed = asyncio.Event()
        self._stopped = False
        self._keep_alive = True
        self._log_sink: LineSink | None = None
        self._tasks = BackgroundTasks()

    def start(self, parts: NodeParts, ports: ClientPorts) -> None:
        """Run the workers whenever the node is unsealed. The ports must be open."""
        parts.consensus.on_role_change(lambda _: self._send_hints())
        self._tasks.spawn(self._watch())
        self._tasks.spawn(self._assign_ports(ports))
        for number in range(1, self._config.workers + 1):
            self._tasks.spawn(self._keep_running(number, parts, ports))

    async def stop(self, drain_s: float) -> None:
        """Let the workers finish their requests for up to `drain_s`, and return once they have exited. Idempotent."""
        self._stopped = True
        self._dismiss_all("stop", drain_s, within_s=drain_s + EXIT_S)
        for worker in list(self._workers.values()):
            await worker.exited.wait()
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    def on_unsealed(self) -> None:
        """Start the workers."""
        self._unsealed.set()

    def on_sealed(self, reason: str) -> None:
        """Have every worker drop its keys and exit."""
        self._dismiss_all("seal", reason, within_s=EXIT_S)

    def with_seal_wait(self, handle: Handle) -> Handle:
        """Wrap `Core.handle` so that sealing is acknowledged only when no process of this node has a key.

        All workers have exited by then, except the one that holds the client's connection. That one receives the order
        to drop its keys before it receives the response.
        """

        async def handle_and_wait(request: Request) -> Response:
            response = await handle(request)
            if request.path.endswith(_SEALING_PATHS):
                origin = _origin.get()
                if origin is not None and origin.dismissed:
                    origin.kill_after(2 * EXIT_S)
                for worker in [
                    worker for worker in self._workers.values() if worker.dismissed and worker is not origin
                ]:
                    await worker.exited.wait()
            return response

        return handle_and_wait if self._config.workers else handle

    def set_keep_alive(self, is_enabled: bool) -> None:  # noqa: FBT001 - a setter
        """Set whether the connections of the workers, including later ones, stay open after a response."""
        if is_enabled != self._keep_alive:
            self._keep_alive = is_enabled
            self._broadcast("keep_alive", is_enabled)

    def reload_certificates(self) -> None:
        """Have the workers reload the certificate files."""
        self._broadcast("reload_certificates")

    def follow_log(self, sink: LineSink | None) -> None:
        """Pass the workers' new log lines to `sink`, or with None stop that."""
        self._log_sink = sink
        self._send_hints()

    async def collect_metrics(self) -> None:
        """Update `metrics` from the workers that respond."""
        for worker, samples in await self._query("metrics"):
            if self._workers.get(worker.number) is worker:
                self.metrics.update(worker.number, samples)

    async def calls_in_progress(self) -> list[tuple[str, str, str, float]]:
        """Return the id, method, client address and age in seconds of each call in the workers."""
        return [tuple(call) for _, calls in await self._query("calls") for call in calls]

    async def limit_states(self) -> list[LimitState]:
        """Return the limits of all workers."""
        return [msgspec.convert(state, LimitState) for _, states in await self._query("limits") for state in states]

    async def destinations(self) -> list[Status]:
        """Return the destinations of all workers."""
        return [msgspec.convert(row, Status) for _, rows in await self._query("destinations") for row in rows]

    async def fallbacks(self) -> list[Observation]:
        """Return what all workers have observed of their fallbacks."""
        return [msgspec.convert(row, Observation) for _, rows in await self._query("fallbacks") for row in rows]

    async def _query(self, name: str) -> list[tuple[WorkerProcess, Any]]:
        results = []

        async def query(worker: WorkerProcess) -> None:
            with contextlib.suppress(TimeoutError, HoldfastError):
                async with asyncio.timeout(QUERY_S):
                    results.append((worker, await worker.link.call(name)))

        await asyncio.gather(*(query(worker) for worker in self._workers.values() if worker.ready))
        return results

    async def _keep_running(self, number: int, parts: NodeParts, ports: ClientPorts) -> None:
        """Run worker `number`, and restart it whenever it has exited and released its audit files."""
        backoff_s = RESTART_S_MIN
        while not self._stopped:
            if not self._unsealed.is_set():
                await self._unsealed.wait()
                continue  # the node may have been sealed again before this task resumed
            worker, began_s = WorkerProcess(number, self._runtime.on_fatal), self._runtime.monotonic()
            exit_code = await self._run(worker, parts, ports.descriptors())
            if worker.dismissed:
                backoff_s = RESTART_S_MIN
                log.info("worker_stopped", worker=number, pid=worker.pid, exit_code=exit_code)
                continue
            self.metrics.restarts += 1
            reason = worker.problem or "it exited"
            log.error("worker_failed", worker=number, pid=worker.pid, exit_code=exit_code, reason=reason)
            stable = self._runtime.monotonic() - began_s > STABLE_S
            backoff_s = RESTART_S_MIN if stable else min(2 * backoff_s, RESTART_S_MAX)
            await asyncio.sleep(backoff_s)

    async def _run(self, worker: WorkerProcess, parts: NodeParts, sockets: dict[str, list[int]]) -> int | None:
        """Run a worker until it exits, and release what it held. Return its exit code, or None if it did not start."""
        worker.link.handlers |= {
            "assignment": partial(self._assign, worker, sockets),
            "connect": partial(self._connect, worker, parts),
            "ready": partial(self._ready, worker),
            "last_metrics": partial(self.metrics.update, worker.number),
            "log_line": lambda level, texts: self._log_sink and self._log_sink(level, texts),
            "fatal": self._worker_found_fatal_error,
            "inconsistent": self._worker_found_inconsistency,
            "audit_outage": partial(self._check_audit, parts, worker.number),
        }
        self._workers[worker.number] = worker
        token = _origin.set(worker)  # the link's callbacks, and the tasks that they create, inherit this context
        try:
            return await worker.run([self._usage_file, *(file for files in sockets.values() for file in files)])
        except OSError as error:
            worker.problem = f"it could not be started: {error.strerror}"
            return None
        finally:
            _origin.reset(token)
            del self._workers[worker.number]
            if (service := self._services.pop(worker, None)) is not None:
                service.close()
            for tally in Usage.shared(self._usage_memory, worker.number):
                tally.reset()
            self.metrics.exited(worker.number)
            self._update_readiness()

    def _assign(self, worker: WorkerProcess, sockets: dict[str, list[int]], version: str) -> bytes:
        """Return a worker's assignment. Kill a worker of another release, since the link has no stable protocol."""
        if version != holdfast.__version__:
            worker.kill(f"version {version} is installed, but the node runs {holdfast.__version__}: restart the node")
            raise HoldfastError(worker.problem)
        config = msgspec.structs.replace(self._config, seal=SealSettings(), hsm=None, snapshots=None)
        has_hsm = self._config.hsm is not None
        return msgspec.msgpack.encode(
            Assignment(
                number=worker.number,
                config=config,
                has_hsm=has_hsm,
                sockets=sockets,
                usage=self._usage_file,
                own_paths=self._own_paths,
            )
        )

    def _connect(self, worker: WorkerProcess, parts: NodeParts) -> None:
        """Send the keys to a worker that has hardened its process, and from then on every change. Raises Sealed."""
        if worker.dismissed:
            raise HoldfastError("this worker is no longer needed")
        self._services[worker] = WorkerService(worker.link, parts, self.metrics.count_hand_over)
        serve_relayed(worker.link, parts.app)
        self._send_hints()

    def _ready(self, worker: WorkerProcess) -> None:
        worker.mark_ready()
        worker.link.notify("keep_alive", self._keep_alive)
        log.info("worker_ready", worker=worker.number, pid=worker.pid)
        self._update_readiness()

    def _dismiss_all(self, order: str, argument: object, *, within_s: float) -> None:
        self._unsealed.clear()
        for worker in self._workers.values():
            if worker not in self._services:  # it has neither keys nor clients
                worker.kill("it was still starting")
            elif not worker.dismissed or order == "seal":
                worker.link.notify(order, argument)
                worker.kill_after(within_s)
            worker.dismissed = True
        self._update_readiness()

    def _update_readiness(self) -> None:
        self.metrics.ready = sum(worker.ready and not worker.dismissed for worker in self._workers.values())
        self._readiness_changed.set()

    async def _assign_ports(self, ports: ClientPorts) -> None:
        """Accept client connections in the main process when no worker is ready, and stop once all workers are."""
        paused = False
        while await self._readiness_changed.wait():
            self._readiness_changed.clear()
            if self._stopped:
                return
            if paused and not self.metrics.ready:
                await ports.resume()
                paused = False
            elif not paused and self.metrics.ready == self._config.workers:
                await ports.pause()
                paused = True
                log.info("workers_serving", workers=self._config.workers)

    async def _watch(self) -> None:
        while await self._unsealed.wait():
            for _ in range(METRICS_PINGS):
                await asyncio.sleep(PING_S)
                for worker in self._workers.values():
                    worker.ping()
                self._send_hints()
            self._tasks.spawn(self.collect_metrics())

    def clear_caches(self) -> None:
        """Clear the caches of the workers."""
        for service in self._services.values():
            service.clear_caches()
        self._send_hints()

    def _send_hints(self) -> None:
        for service in self._services.values():
            service.send_hints(is_monitored=self._log_sink is not None)

    def _broadcast(self, name: str, *arguments: object) -> None:
        for worker in self._services:
            worker.link.notify(name, *arguments)

    def _worker_found_inconsistency(self, encoded: bytes) -> None:
        self._runtime.on_inconsistent(msgspec.msgpack.decode(encoded, type=Inconsistency))

    def _worker_found_fatal_error(self, reason: str, message: str) -> None:
        """Stop the node: a record that a worker cannot decrypt is damaged for every process."""
        error = from_wire(reason, message)
        self._runtime.on_fatal(error if isinstance(error, Fatal) else Fatal(message))

    def _check_audit(self, parts: NodeParts, number: int) -> None:
        """Record that a worker cannot audit. If this process cannot either, a leader steps down as usual."""
        self._tasks.spawn(parts.audit.event("worker_cannot_audit", {"worker": str(number)}))
