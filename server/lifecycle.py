"""The lifecycle of a node process: start, run until a stop signal or a fatal error, and shut down."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any

import structlog

from holdfast.common.systemd import ServiceManager
from holdfast.gateways.grpc.operator_calls import Handle
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.server.config import ConfigError, NodeConfig, cache_bytes
from holdfast.server.node import Node
from holdfast.server.process.exits import EXIT_FATAL
from holdfast.server.process.garbage_collector import GarbageCollector
from holdfast.server.process.setup import (
    freeze_imported_objects,
    on_hangup,
    on_termination,
    process_age_ms,
    tune_garbage_collector,
)
from holdfast.server.telemetry.logging import capture_uncaught_exceptions

log = structlog.stdlib.get_logger(__name__)


async def run(
    config: NodeConfig,
    *,
    config_file: Path | None = None,
    prepare: Callable[[Handle], Awaitable[None]] | None = None,
    on_ready: Callable[[], None] = lambda: None,
) -> int:
    """Run a node until a stop signal or a fatal error. Return the exit code, 0 or 70.

    `config_file` is passed to Node, and `prepare` to `Node.start`. on_ready: called once the ports are open.
    Raises ConfigError or HoldfastError if the node cannot start.
    """
    freeze_imported_objects()
    capture_uncaught_exceptions()
    manager, ready, stopping = ServiceManager.from_environment(), asyncio.Event(), asyncio.Event()

    def started() -> None:
        ready.set()
        manager.notify_ready()
        on_ready()

    def reload() -> None:
        # A reload ends with READY, which must not be reported during startup or shutdown.
        with manager.reloading() if ready.is_set() and not stopping.is_set() else contextlib.nullcontext():
            node.reload_certificates()

    def stop(_signal: str) -> None:
        manager.notify_stopping()
        stopping.set()

    undo_signals = on_termination(stop)
    try:
        node = Node(config, config_file=config_file)
        if config.chaos.throwaway:
            log.warning("throwaway_cluster", message="this node belongs to a throw-away cluster: keep nothing in it")
        undo_reload = on_hangup(reload)
        try:
            return await _run_to_the_end(node, node.start(prepare), started, stopping, cache_bytes(config))
        finally:
            undo_reload()
    except Fatal as error:
        return fatal_exit(error)
    except ConfigError, HoldfastError:
        raise
    except Exception:
        log.critical("the node failed in a way that was not foreseen, and stops", exc_info=True)
        return EXIT_FATAL
    finally:
        undo_signals()


async def _run_to_the_end(
    node: Node,
    start: Coroutine[Any, Any, None],
    on_ready: Callable[[], None],
    stopping: asyncio.Event,
    budget_bytes: int,
) -> int:
    try:
        interrupted = await _until(start, stopping, node.fatal)
    except (ConfigError, HoldfastError) as error:
        if not isinstance(error, Fatal):
            await node.discard()
        raise
    if not interrupted:
        log.info("ready", started_ms=process_age_ms(), version=node.version, sealed=node.sealed)
        on_ready()
        tune_garbage_collector()
        GarbageCollector(budget_bytes, node.hand_over).start()
        await _until(asyncio.Event().wait(), stopping, node.fatal)
    if node.fatal.done() or await _until(node.stop(), asyncio.Event(), node.fatal):
        await node.abandon()
        return fatal_exit(node.fatal.result())
    return 0


def fatal_exit(error: Fatal) -> int:
    """Log the fatal error and return the exit code."""
    log.critical("fatal error, the node stops", reason=error.reason, message=error.message)
    return EXIT_FATAL


async def _until(work: Coroutine[Any, Any, object], stopping: asyncio.Event, fatal: asyncio.Future[Fatal]) -> bool:
    """Run `work` until it finishes or the node must stop. Return whether it must stop; re-raise errors."""
    working = asyncio.ensure_future(work)
    stop_requested = asyncio.ensure_future(stopping.wait())
    awaited: set[asyncio.Future[Any]] = {working, stop_requested, fatal}
    await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED)
    stop_requested.cancel()
    if working.done():
        working.result()
        return stopping.is_set() or fatal.done()
    working.cancel()
    await asyncio.wait({working})
    return True
