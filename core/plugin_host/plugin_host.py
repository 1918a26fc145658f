"""Starts plugin processes on demand, and ends them when they fail, are reloaded or must no longer run."""

import asyncio
import contextlib
import math
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, cast

import structlog

from holdfast.common.path_threads import run_for_path
from holdfast.common.tasks import BackgroundTasks, shield
from holdfast.core.plugin.records import decoded
from holdfast.core.plugin_host import catalog
from holdfast.core.plugin_host.catalog import Entry
from holdfast.core.plugin_host.connection import Connection
from holdfast.core.plugin_host.permit import Permit, context_with, current_permit
from holdfast.core.plugin_host.process import NO_DIRECTORY, Executable, Settings
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Overloaded, Unavailable

__all__ = ["PluginHost", "Settings"]

PROCESSES_MAX = 256
SETUP_S = 60.0
IDLE_S = 3600.0
BACKOFF_S_MIN, BACKOFF_S_MAX = 1.0, 60.0
"""The delay before a restart. There is none after a first failure, and it doubles with each further one."""
STABLE_S = 60.0
"""A process that fails after running this long counts as a first failure."""
TRANSFER_DRAIN_S = 5.0
"""How long a planned transfer of the leadership waits for the calls in progress. It is part of a node's shutdown."""
_RESULTS_S = 0.25
"""The further time in which their requests store the results, such as the name of a database user."""


log = structlog.stdlib.get_logger(__name__)


@dataclass(eq=False)
class _Slot:
    """The process of one mount or database connection, and its recent failures."""

    plugin: tuple[str, str, str]
    """The kind, the name and the requested version."""
    generation: tuple[Hashable, ...]
    """The leader's term with the permit, and the reload IDs. A slot is replaced when they change."""
    used_at: float
    permit: Permit | None = field(default_factory=current_permit)
    """The permit under which it runs in a deactivated cluster."""
    connection: Connection | None = None
    ready: asyncio.Future[Any] | None = None
    """The result of `setup`; None while no process is starting or running."""
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    backoff_s: float = 0.0
    retry_at: float = 0.0
    problem: str = ""

    def is_draining(self, generation: tuple[Hashable, ...]) -> bool:
        """Return whether the process was reloaded within its term, and still has calls to finish."""
        is_reloaded = generation != self.generation and generation[0] == self.generation[0]
        return is_reloaded and self.connection is not None and self.connection.is_busy

    def end(self) -> None:
        if self.connection is not None:
            self.connection.close()
        self.ended.set()
        self.connection = self.ready = None


class PluginHost:
    """Runs one process for each mount or database connection, so that no process serves two of them.

    settings: None if the node has no plugin directory.
    read: returns the plaintext at a storage path in this node's applied state. Raises Sealed.
    check: returns the leader's term. Raises a HoldfastError while this node must run no plugin.
    """

    def __init__(
        self, settings: Settings | None, *, read: Callable[[str], bytes | None], check: Callable[[], Hashable]
    ) -> None:
        self.settings = settings
        self._read = read
        self._check = check
        self._slots: dict[tuple[str, str], _Slot] = {}
        self._tasks = BackgroundTasks()
        self._executables: weakref.WeakValueDictionary[str, Executable] = weakref.WeakValueDictionary()
        self._copying = asyncio.Semaphore(2)
        self._draining = asyncio.Lock()
        self._is_stopped = False

    def lookup(self, kind: str, name: str, version: str = "") -> Entry | None:
        """Return the entry that runs for this version: the pinned one, or this one, or without a version the default.

        Raises Sealed, and InvalidArgument for a malformed version.
        """
        if not catalog.is_name(name):
            return None
        stored = catalog.decode(self._read(catalog.record_path(kind, name)))
        return stored.select(catalog.canonical_version(version, "plugin_version"))

    async def connect[T](
        self,
        mount_uuid: str,
        kind: str,
        name: str,
        version: str,
        setup: Callable[[Connection], Awaitable[T]],
        *,
        key: str = "",
    ) -> T:
        """Return the result of `setup` for the running process, and start one if there is none.

        key: distinguishes several processes of one mount.
        Raises FailedPrecondition if the plugin cannot be started, Unavailable during the backoff after a failure, and
        the errors of `check` and `setup`.
        """
        if self._draining.locked():
            async with self._draining:
                pass
        plugin, now = (kind, name, version), time.monotonic()
        generation = self._generation(mount_uuid, plugin)
        slot = self._slots.get((mount_uuid, key))
        if slot is not None and slot.connection is not None and slot.is_draining(generation):
            await slot.connection.finish_calls()
            generation, slot = self._generation(mount_uuid, plugin), self._slots.get((mount_uuid, key))
        if slot is None or (slot.plugin, slot.generation) != (plugin, generation):
            self.release(mount_uuid, key)
            slot = self._slots[mount_uuid, key] = _Slot(plugin, generation, now)
        slot.used_at = now
        ready = slot.ready or self._start(slot, setup)
        if ready.done():
            return cast("T", ready.result())
        result = await shield(ready)
        if self._draining.locked():
            return await self.connect(mount_uuid, kind, name, version, setup, key=key)
        return cast("T", result)

    @contextlib.asynccontextmanager
    async def drained(self) -> AsyncIterator[None]:
        """Let the calls in progress finish, and hold new ones until the block ends. Transfer the leadership in it.

        A plugin that is ended during a call may have changed an external system without storing the result.
        """
        async with self._draining:
            if connections := [slot.connection for slot in self._slots.values() if slot.connection is not None]:
                await asyncio.gather(*(connection.finish_calls(TRANSFER_DRAIN_S) for connection in connections))
                await asyncio.sleep(_RESULTS_S)
            yield

    def release(self, mount_uuid: str, key: str | None = None) -> None:
        """End a process of a mount or, without a key, all of them."""
        for owner in [(mount_uuid, key)] if key is not None else [o for o in self._slots if o[0] == mount_uuid]:
            if (slot := self._slots.pop(owner, None)) is not None:
                slot.end()

    def on_sealed(self, _reason: str) -> None:
        """End all processes, which hold decrypted data."""
        self.end_all()

    def on_state_replaced(self) -> None:
        """End all processes, which may have cached the former state."""
        self.end_all()

    def end_all(self) -> None:
        """End all processes."""
        while self._slots:
            self._slots.popitem()[1].end()

    def end_stale(self) -> None:
        """End the processes that are idle, were reloaded or must no longer run. Call it when `check` may change."""
        idle_since = time.monotonic() - IDLE_S
        for (mount_uuid, key), slot in list(self._slots.items()):
            try:
                current = context_with(slot.permit).run(self._generation, mount_uuid, slot.plugin)
                is_stale = slot.used_at < idle_since or (slot.generation != current and not slot.is_draining(current))
            except HoldfastError:
                is_stale = True
            if is_stale:
                self.release(mount_uuid, key)

    async def step(self) -> float:
        """Run `end_stale` as a background job, and return the seconds until the next run."""
        self.end_stale()
        return 1.0

    async def stop(self) -> None:
        """End all processes, wait for them, and start no more."""
        self._is_stopped = True
        self.end_all()
        await self._tasks.wait()

    def _generation(self, mount_uuid: str, plugin: tuple[str, str, str]) -> tuple[Hashable, ...]:
        if self._is_stopped:
            raise Unavailable("this node is stopping: retry the request")
        term = self._check(), current_permit()
        records = (decoded(catalog.Reloads, self._read(path)) or catalog.Reloads() for path in catalog.RELOAD_PATHS)
        return term, *((record.ids.get(mount_uuid), record.ids.get(f"{plugin[0]}/{plugin[1]}")) for record in records)

    def _start(self, slot: _Slot, setup: Callable[[Connection], Awaitable[Any]]) -> asyncio.Future[Any]:
        kind, name, version = slot.plugin
        if self.settings is None:
            raise FailedPrecondition(NO_DIRECTORY)
        if (entry := self.lookup(kind, name, version)) is None:
            raise FailedPrecondition(f"plugin not found in the catalog: register the {kind} plug-in {name} {version}")
        started_at = time.monotonic()
        if (wait_s := slot.retry_at - started_at) > 0:
            raise Unavailable(f"the plug-in {name} can be restarted in {math.ceil(wait_s)} s; {slot.problem}")
        if len(self._tasks) >= PROCESSES_MAX:
            raise Overloaded(f"a node runs at most {PROCESSES_MAX} plug-in processes: disable unused mounts")

        def on_failure(problem: str = "it failed repeatedly: see plugin_failed in the leader's log") -> None:
            if slot.connection is connection:
                now = time.monotonic()
                delay_s = 0.0 if now - started_at > STABLE_S else slot.backoff_s
                slot.retry_at, slot.backoff_s = now + delay_s, min(max(2 * delay_s, BACKOFF_S_MIN), BACKOFF_S_MAX)
                slot.problem = problem
                slot.end()

        connection = slot.connection = Connection(self.settings, entry, on_failure)
        ready = slot.ready = asyncio.get_running_loop().create_future()
        ready.add_done_callback(lambda done: done.exception())  # every caller may have given up
        slot.ended = asyncio.Event()
        # The process outlives the request that starts it, so it must not inherit that request's context.
        running = self._run(connection, setup, ready, slot.ended, on_failure)
        self._tasks.spawn(running, name="plugin", context=context_with(slot.permit))
        return ready

    async def _run(
        self,
        connection: Connection,
        setup: Callable[[Connection], Awaitable[Any]],
        ready: asyncio.Future[Any],
        ended: asyncio.Event,
        on_failure: Callable[[str], None],
    ) -> None:
        """Own one process from its start to its cleanup."""

        async def prepare() -> None:
            try:
                await self._launch(connection, on_failure)
                try:
                    async with asyncio.timeout(SETUP_S):
                        ready.set_result(await setup(connection))
                except TimeoutError:
                    connection.fail("its setup timed out")
            except Exception as error:  # noqa: BLE001 - the callers of `connect` receive it
                ready.set_exception(error)
                self._discard(connection)

        preparing = asyncio.create_task(prepare())
        try:
            await ended.wait()
        finally:
            preparing.cancel()
            await asyncio.wait([preparing])
            if not ready.done():
                ready.set_exception(Unavailable(f"the plug-in {connection.entry.name} ended during its setup: retry"))
            await connection.cleanup()

    async def _launch(self, connection: Connection, on_failure: Callable[[str], None]) -> None:
        assert self.settings is not None
        entry = connection.entry
        try:
            async with self._copying:
                load = partial(Executable, self.settings, entry)
                executable = await run_for_path(("plugins", self.settings.directory), load)
            executable = self._executables.setdefault(entry.sha256, executable)
            await connection.start(executable)
        except (FailedPrecondition, OSError) as error:
            problem = (
                f"the plug-in {entry.name} cannot be loaded ({error})" if isinstance(error, OSError) else str(error)
            )
            log.warning("plugin_failed", kind=entry.kind, plugin=entry.name, reason=problem)
            on_failure(problem)
            raise FailedPrecondition(problem) from None
        log.info("plugin_started", kind=entry.kind, plugin=entry.name, version=entry.version)

    def _discard(self, connection: Connection) -> None:
        """End a process whose setup was rejected. There is no backoff, because a corrected request may follow."""
        for slot in self._slots.values():
            if slot.connection is connection:
                slot.end()
