"""Runs the watches that `watch_plan.py` plans, each in a daemon thread or an asyncio task."""

import asyncio
import threading
from collections.abc import Callable
from typing import Any

from holdfast.client.cache.entries import Entries, Key
from holdfast.client.cache.watch_plan import GATHER_S, Coverage, Lane
from holdfast.common.tasks import BackgroundTasks
from holdfast.proto.errors import HoldfastError


def heartbeat_s(entries: Entries) -> float:
    """Return a heartbeat interval short enough that a watched entry does not expire."""
    return min(60.0, max(1.0, entries.max_age_s / 3))


class _Watcher:
    def __init__(self, kv: Any, entries: Entries, clock: Callable[[], float]) -> None:
        self._kv = kv
        self._clock = clock
        self._heartbeat_s = heartbeat_s(entries)
        self._coverage = Coverage(entries)
        self._open: dict[Lane, Any] = {}

    def end(self) -> None:
        """Stop the current watches; secrets cached later get new ones. The caller must hold the lock, if any."""
        for lane in self._coverage.end():
            self._end(lane)

    def _end(self, lane: Lane | None) -> None:
        if lane is not None and (watch := self._open.pop(lane, None)) is not None:
            watch.close()


class ThreadWatcher(_Watcher):
    """Watches the entries of a `CachedKv` in threads. `kv` is `client.kv`.

    It holds no reference to the cache itself, so the cache can be garbage-collected while the threads run.
    """

    def __init__(self, kv: Any, entries: Entries, lock: threading.Lock, clock: Callable[[], float]) -> None:
        super().__init__(kv, entries, clock)
        self._lock = lock
        self._closed = threading.Event()

    def on_cached(self, key: Key) -> None:
        """Start watching a newly cached secret. The caller must hold the lock."""
        if not self._closed.is_set() and self._coverage.on_cached(key, self._clock()):
            threading.Thread(target=self._gather, name="holdfast watch", daemon=True).start()

    def close(self) -> None:
        """Stop all watches permanently. Takes no lock, because the garbage collector may call it in any thread."""
        self._closed.set()
        for watch in list(self._open.values()):
            watch.close()

    def _gather(self) -> None:
        self._closed.wait(GATHER_S)
        with self._lock:
            lane = self._coverage.begin()
            while (another := self._coverage.begin()) is not None:
                threading.Thread(target=self._watch, args=(another,), name="holdfast watch", daemon=True).start()
        if lane is not None:
            self._watch(lane)

    def _watch(self, lane: Lane) -> None:
        error: HoldfastError | None = None
        try:
            watch = self._kv.watch(lane.paths, mount=lane.mount, since=lane.since, heartbeat_s=self._heartbeat_s)
            self._open[lane] = watch
            if self._closed.is_set():
                watch.close()
            for event in watch.events():
                with self._lock:
                    now = self._clock()
                    self._end(self._coverage.received(lane, event, now - watch.age_s, now))
        except HoldfastError as problem:
            error = problem
        except RuntimeError:
            pass  # the client is closed
        with self._lock:
            self._open.pop(lane, None)
            self._coverage.ended(lane, error, self._clock())


class TaskWatcher(_Watcher):
    """Watches the entries of an `AsyncCachedKv` in asyncio tasks."""

    def __init__(self, kv: Any, entries: Entries, clock: Callable[[], float]) -> None:
        super().__init__(kv, entries, clock)
        self._tasks = BackgroundTasks()
        self._closed = False

    def on_cached(self, key: Key) -> None:
        """Start watching a newly cached secret."""
        if not self._closed and self._coverage.on_cached(key, self._clock()):
            self._start(self._gather())

    def close(self) -> None:
        """Stop all watches permanently."""
        self._closed = True
        self.end()
        for task in self._tasks:
            if not task.get_loop().is_closed():
                task.cancel()

    def _start(self, work: Any) -> None:
        self._tasks.spawn(work, name="holdfast watch")

    async def _gather(self) -> None:
        await asyncio.sleep(GATHER_S)
        while (lane := self._coverage.begin()) is not None:
            self._start(self._watch(lane))

    async def _watch(self, lane: Lane) -> None:
        error: HoldfastError | None = None
        try:
            watch = self._kv.watch(lane.paths, mount=lane.mount, since=lane.since, heartbeat_s=self._heartbeat_s)
            self._open[lane] = watch
            async for event in watch.events():
                now = self._clock()
                self._end(self._coverage.received(lane, event, now - watch.age_s, now))
        except HoldfastError as problem:
            error = problem
        except RuntimeError:
            pass  # the client is closed
        finally:
            self._open.pop(lane, None)
            self._coverage.ended(lane, error, self._clock())
