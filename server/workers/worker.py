"""The composition root of a worker process: its gateways and listeners, and the orders of the main process."""

import asyncio
import logging
import mmap
import os
import socket
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, cast

import msgspec
import structlog

import holdfast
from holdfast.cluster.clock import ClusterClock
from holdfast.cluster.fail_stop import fail_stop
from holdfast.cluster.leader_loop import LeaderLoop
from holdfast.cluster.runtime import Runtime
from holdfast.common.network.libraries import route_urllib3
from holdfast.core.assembly import Settings
from holdfast.core.outbound.resources import resources
from holdfast.core.watch import Watches
from holdfast.gateways.asgi import App, Receive, Scope, Send, wants_upgrade
from holdfast.gateways.aws.gateway import TARGET
from holdfast.gateways.batched_reads import BatchedReads
from holdfast.gateways.common.accounts import CallAccount
from holdfast.gateways.common.snapshots import SnapshotStreams
from holdfast.gateways.common.usage import Usage
from holdfast.gateways.grpc.gateway import GrpcGateway
from holdfast.gateways.grpc.kv_service import KvService
from holdfast.gateways.grpc.logical_service import LogicalService
from holdfast.gateways.grpc.rpc import methods_of
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.proto.v1 import kv_pb2, logical_pb2
from holdfast.server.assembly.client_app import build_client_app, build_interceptor
from holdfast.server.assembly.client_ports import ClientPorts
from holdfast.server.audit.settings import device_settings
from holdfast.server.config import ConfigError, NodeConfig, cache_bytes, core_settings
from holdfast.server.process.exits import EXIT_ERROR
from holdfast.server.process.garbage_collector import GarbageCollector
from holdfast.server.process.memory import lock_memory, share_one_heap
from holdfast.server.process.setup import freeze_imported_objects, harden, tune_garbage_collector
from holdfast.server.telemetry.log_lines import LineHandler
from holdfast.server.telemetry.logging import capture_uncaught_exceptions, configure
from holdfast.server.telemetry.metrics import Metrics
from holdfast.server.workers.link import Link
from holdfast.server.workers.messages import Assignment, NodeHints
from holdfast.server.workers.metrics import snapshot
from holdfast.server.workers.relay import Relay
from holdfast.server.workers.routes import worker_engines
from holdfast.server.workers.worker_core import WorkerCore
from holdfast.storage.inconsistency import (
    Inconsistency,
)

SEALED_DRAIN_S = 4.0
"""How long a sealed worker waits for its last calls, such as the one that sealed the node."""

_RELOAD_RETRY_S = 60.0

AUDIT_OUTAGE_EVERY_S = 10.0
"""The minimum time between two reports that this worker cannot audit."""

SLOTS_MIN = 128
"""The fewest request slots of a worker, however many workers there are."""

log = structlog.stdlib.get_logger(__name__)


async def run(descriptor: int) -> NoReturn:
    """Serve clients until the main process dismisses this worker or goes away, then exit."""

    def stop_node(error: Fatal) -> None:
        link.notify("fatal", error.reason, error.message)

    def report(found: Inconsistency) -> None:
        link.notify("inconsistent", msgspec.msgpack.encode(found))

    freeze_imported_objects()
    runtime = Runtime(on_fatal=fail_stop(stop_node, report), on_inconsistent=report)
    link = Link(on_closed=partial(os._exit, EXIT_ERROR), on_fatal=runtime.on_fatal)
    loop = asyncio.get_running_loop()
    await loop.create_unix_connection(lambda: link, sock=socket.socket(fileno=descriptor))
    assignment = msgspec.msgpack.decode(await link.call("assignment", holdfast.__version__), type=Assignment)
    config = assignment.config
    harden(inspectable=config.chaos.throwaway)
    share_one_heap()
    configure(config.log, node_id=config.node_id)
    route_urllib3()
    capture_uncaught_exceptions()
    try:
        lock_memory(config.memory_lock)
        await Worker(link, assignment, runtime).serve()
    except ConfigError, HoldfastError, OSError:
        log.exception("worker_cannot_serve", worker=assignment.number)
        os._exit(EXIT_ERROR)
    os._exit(0)  # without waiting for threads: everything that matters has been written


def _worker_settings(config: NodeConfig) -> Settings:
    """Divide the request slots among the workers, because their writes share one connection to the leader."""
    settings = core_settings(config)
    slots = max(SLOTS_MIN, settings.limits.slots // config.workers)
    return replace(settings, limits=replace(settings.limits, slots=slots))


class Worker:
    """A worker's components. It has no keys until `serve` asks for them."""

    def __init__(self, link: Link, assignment: Assignment, runtime: Runtime) -> None:
        self._link = link
        self._assignment = assignment
        clock = ClusterClock(runtime)
        self._purge_hold_reason = ""
        self._runtime = runtime = replace(clock.runtime, explain_purge_hold=lambda: self._purge_hold_reason)
        config = assignment.config
        self._metrics = Metrics(version=holdfast.__version__, in_worker=True)
        self._metrics.watch_outbound(resources())
        usage = Usage.shared(memoryview(mmap.mmap(assignment.usage, 0)), assignment.number)
        self._interceptor = build_interceptor(config, runtime, self._metrics, usage)
        self._core = WorkerCore(
            link,
            node_id=config.node_id,
            worker=assignment.number,
            engines=worker_engines(hsm=assignment.has_hsm),
            metrics=self._metrics,
            runtime=runtime,
            audit=device_settings(config.audit, config.node_id, assignment.own_paths, config.data_dir),
            on_audit_outage=self._report_audit_outage,
            settings=_worker_settings(config),
            data_dir=Path(config.data_dir),
        )
        self._relay = Relay(link)
        self._local = self._wire_gateways()
        self._ports = ClientPorts(
            config,
            self._serve_call,
            self._metrics.limits,
            BatchedReads(self._core.read_batch, self._core.inspector, self._interceptor),
            self._metrics.process.statuses,
        )
        self._hints = NodeHints(accepts_batches=False, is_secondary=False, leader_address="", log_levels={})
        send_line = partial(asyncio.get_running_loop().call_soon_threadsafe, link.notify, "log_line")
        self._log_lines = LineHandler(config.node_id, send_line)
        self._outage_due_s = float("-inf")
        self._dismissed: asyncio.Future[float] = asyncio.get_running_loop().create_future()
        link.handlers |= {
            "ping": self._ping,
            "clock": clock.set_offset,
            "purge_hold": self._adopt_purge_hold,
            "hints": self._adopt_hints,
            "reload_certificates": self._reload_certificates,
            "metrics": lambda: snapshot(self._metrics.families()),
            "limits": self._metrics.limits.states,
            "destinations": resources().destinations.statuses,
            "fallbacks": resources().fallbacks.observations,
            "calls": self._interceptor.describe_calls,
            "keep_alive": self._ports.set_keep_alive,
            "seal": self._seal,
            "stop": self._stop,
        }

    def _wire_gateways(self) -> App:
        """Create the gateways for the calls that are not relayed. Those need neither watches nor snapshots."""
        core, interceptor, runtime, config = self._core, self._interceptor, self._runtime, self._assignment.config
        kv = KvService(core.handle, core.main.authenticate, core.read_all, cast("Watches", None))
        methods = {
            **methods_of(kv_pb2.DESCRIPTOR.services_by_name["KvService"], kv),
            **methods_of(
                logical_pb2.DESCRIPTOR.services_by_name["LogicalService"],
                LogicalService(core.handle, core.main.authenticate, core.inspector.resolve),
            ),
        }
        self._methods = {path: method for path, method in methods.items() if method.entry.stream_s is None}
        return build_client_app(
            config,
            runtime,
            interceptor,
            self._metrics,
            handle=core.handle,
            authenticate=core.main.authenticate,
            signer=core.signer,
            inspector=core.inspector,
            grpc=GrpcGateway(interceptor, self._methods),
            snapshots=cast("SnapshotStreams", None),
            leader_address=lambda: self._hints.leader_address,
        )

    async def _serve_call(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Relay Vault's `sys/` paths and the gRPC methods that this worker lacks, and serve all other calls."""
        path: str = scope["path"]
        relayed = path.startswith(("/v1/sys/", "/holdfast.v1.", "/grpc.")) and path not in self._methods
        relayed = relayed or ("/sys/events/" in path and wants_upgrade(scope))  # the path begins with a namespace
        if self._assignment.config.aws.replicas_only:  # only the main process knows the cluster's replication role
            relayed = relayed or any(name == TARGET for name, _ in scope["headers"])
        if not relayed:
            await self._local(scope, receive, send)
            return
        with CallAccount(self._interceptor.budget, scope) as account:
            await self._relay(scope, receive, partial(account.send_relayed, send))

    async def serve(self) -> None:
        """Get the keys and accept connections. When dismissed, finish the calls in progress and the audit chains."""
        await self._link.call("connect")
        await self._ports.start(self._assignment.sockets)
        tune_garbage_collector()
        GarbageCollector(cache_bytes(self._assignment.config)).start()
        clients = self._core.clients
        counting = LeaderLoop(
            "new clients", clients.turn, runtime=self._runtime, on_failure=self._metrics.leader_work_failed
        )
        counting.start()
        self._link.notify("ready")
        drain_s = await self._dismissed
        self._ports.close()
        await asyncio.gather(self._interceptor.drain(drain_s), self._relay.drain(drain_s))
        await self._ports.stop()
        await counting.stop()
        await clients.flush()
        await self._core.close()
        await self._link.call("last_metrics", snapshot(self._metrics.families()))

    def _seal(self, reason: str) -> None:
        self._core.seal(reason)
        self._stop(SEALED_DRAIN_S)

    def _stop(self, drain_s: float) -> None:
        if not self._dismissed.done():
            self._dismissed.set_result(drain_s)

    def _ping(self) -> None:
        self._core.suspension.poll()
        self._link.notify("pong")

    def _adopt_purge_hold(self, reason: str | None) -> None:
        self._purge_hold_reason = reason or ""

    def _adopt_hints(self, hints: Mapping[str, Any]) -> None:
        before, self._hints = self._hints, msgspec.convert(hints, NodeHints)
        self._core.main.accepts_batches = self._hints.accepts_batches
        self._core.main.is_secondary = self._hints.is_secondary
        self._log_lines.attach(is_attached=self._hints.is_monitored)
        for name in before.log_levels.keys() | self._hints.log_levels.keys():
            logging.getLogger(name).setLevel(self._hints.log_levels.get(name, logging.NOTSET))

    def _reload_certificates(self) -> None:
        try:
            self._ports.reload_certificates()
        except OSError as error:
            log.error("certificates_not_reloaded", reason=str(error), worker=self._assignment.number)
            if isinstance(error, TimeoutError):  # the main process has loaded the files, and will not ask again
                asyncio.get_running_loop().call_later(_RELOAD_RETRY_S, self._reload_certificates)

    def _report_audit_outage(self) -> None:
        if self._runtime.monotonic() >= self._outage_due_s:
            self._outage_due_s = self._runtime.monotonic() + AUDIT_OUTAGE_EVERY_S
            self._link.notify("audit_outage")
