"""An optional client-side cache of KV secrets, so that many reads of one secret cost one request.

    cache = CachedKv(client, max_age_s=60)
    password = cache.get("myapp/db").data["password"]

Only reads made through the cache use it. It guarantees:

- A returned value was current at most `max_age_s` ago. It can be up to `stale_if_unavailable_s` older, but only while
  the cluster is unavailable.
- A cached secret is watched from about a second after its first read. A change invalidates it as soon as the node
  reports it, and an unchanged secret is not read again. If a node does not support Watch or is partitioned, entries
  expire by age instead. So does a version that was requested by its number.
- A version is not returned after its `deletion_time`, by the client's clock.
- A secret is dropped when its watch or a read shows that the token has lost access to it, or to its transit key.
- Concurrent reads of one secret share one request (single-flight). An error goes to all of them and is not cached.
- At most `entries_max` secrets are cached, with LRU eviction.
- The cache is cleared when the client's token changes, because the new token may have fewer permissions.
- In a forked child, a `CachedKv` starts empty and runs its own watches.
"""

import asyncio
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Self

from holdfast.client.aio import AsyncClient
from holdfast.client.cache.entries import Entries, Key, own
from holdfast.client.cache.watchers import TaskWatcher, ThreadWatcher
from holdfast.client.results import KvSecret
from holdfast.client.sync import FORK_HANDLERS, Client
from holdfast.common.clock import elapsed_s
from holdfast.common.tasks import shield
from holdfast.proto.errors import Cancelled, Overloaded, Unavailable

ENTRIES_MAX = 1000

_UNAVAILABLE = (Unavailable, Overloaded)


@dataclass
class Counts:
    """Cache statistics.

    kept: cache hits.
    asked: cache misses that sent a request.
    waited: reads that shared a request in flight.
    old: stale values that were served (see `stale_if_unavailable_s`).
    """

    kept: int = 0
    asked: int = 0
    waited: int = 0
    old: int = 0


class CachedKv:
    """A thread-safe cache in front of `client.kv.get`. The module's docstring lists its guarantees.

    max_age_s: the maximum age of a returned value, in seconds.
    stale_if_unavailable_s: how much older a value may be if, after the client's retries, the cluster is still
        unavailable or rate limiting; 0 disables this.
    entries_max: the maximum number of cached secrets.
    clock: returns monotonic seconds.
    watch: invalidate entries through watches, with one thread per hundred secrets. `close` or garbage collection stops
        them.
    """

    def __init__(
        self,
        client: Client,
        *,
        max_age_s: float = 60.0,
        stale_if_unavailable_s: float = 0.0,
        entries_max: int = ENTRIES_MAX,
        clock: Callable[[], float] = elapsed_s,
        watch: bool = True,
    ) -> None:
        self._client = client
        self._clock = clock
        self._lock = threading.Lock()
        self._entries = Entries(max_age_s, stale_if_unavailable_s, entries_max)
        self._flights: dict[tuple[Key, int], Future[KvSecret]] = {}
        self.counts = Counts()
        self._watcher: ThreadWatcher | None = None
        if watch and hasattr(client.kv, "watch"):  # a test double may lack `watch`
            self._create_watcher()
        FORK_HANDLERS[self] = CachedKv._reset_after_fork

    def _create_watcher(self) -> None:
        self._watcher = ThreadWatcher(self._client.kv, self._entries, self._lock, self._clock)
        self._close_watcher = weakref.finalize(self, self._watcher.close)

    def _reset_after_fork(self) -> None:
        """Replace what the parent's threads own. Its watches are not closed, because it shares their sockets."""
        inherited = self._entries
        self._lock = threading.Lock()
        self._entries = Entries(inherited.max_age_s, inherited.stale_if_unavailable_s, inherited.entries_max)
        self._flights = {}
        is_watching = self._watcher is not None and self._close_watcher.detach() is not None
        self._watcher = None
        if is_watching:
            self._create_watcher()

    def __repr__(self) -> str:
        return f"<CachedKv {self.counts}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop watching. The cache keeps working, and its entries expire by age."""
        if self._watcher is not None:
            self._close_watcher()

    def _check_token(self) -> None:
        """Clear the cache if the client's token changed. The caller must hold the lock."""
        if self._entries.of_token(self._client.token) and self._watcher is not None:
            self._watcher.end()

    def get(self, path: str, *, version: int = 0, mount: str = "secret") -> KvSecret:
        """Read a secret like `client.kv.get`, with the same errors, but from the cache if it is fresh."""
        key = Key.of(mount, path, version)
        with self._lock:
            self._check_token()
            if (cached := self._entries.fresh(key, self._clock())) is not None:
                self.counts.kept += 1
                return cached
            generation = self._entries.generation
            flight = self._flights.get((key, generation))
            if leads := flight is None:
                flight = self._flights[key, generation] = Future()
                self.counts.asked += 1
            else:
                self.counts.waited += 1
        assert flight is not None
        if leads:
            self._fetch(key, generation, flight)
        try:
            return own(flight.result())
        except Cancelled:  # which is no reason to return an old value
            raise
        except _UNAVAILABLE:
            with self._lock:
                self._check_token()
                if (old := self._entries.old(key, self._clock())) is None:
                    raise
                self.counts.old += 1
                return old

    def forget(self, path: str | None = None, *, mount: str = "secret") -> None:
        """Evict a secret, as after writing it, or everything if `path` is None. Reads in flight are not cached."""
        with self._lock:
            self._entries.evict(path, mount)

    def _fetch(self, key: Key, generation: int, flight: Future[KvSecret]) -> None:
        requested_at = self._clock()
        try:
            secret = self._client.kv.get(key.path, version=key.version, mount=key.mount)
        except Exception as error:  # noqa: BLE001  it is for everybody who waits, the one who asked among them
            with self._lock:
                self._entries.note_failure(key, error)
            self._end_flight(key, generation)
            flight.set_exception(error)
            return
        except BaseException:  # only this thread was interrupted; release the waiters
            self._end_flight(key, generation)
            flight.set_exception(Cancelled("the request was interrupted: retry"))
            raise
        with self._lock:
            self._check_token()
            if self._entries.keep(key, secret, requested_at, generation) and self._watcher is not None:
                self._watcher.on_cached(key)
        self._end_flight(key, generation)
        flight.set_result(secret)

    def _end_flight(self, key: Key, generation: int) -> None:
        with self._lock:
            del self._flights[key, generation]


class AsyncCachedKv:
    """The asyncio version of `CachedKv`, with the same arguments. Use it in its client's event loop."""

    def __init__(
        self,
        client: AsyncClient,
        *,
        max_age_s: float = 60.0,
        stale_if_unavailable_s: float = 0.0,
        entries_max: int = ENTRIES_MAX,
        clock: Callable[[], float] = elapsed_s,
        watch: bool = True,
    ) -> None:
        self._client = client
        self._clock = clock
        self._entries = Entries(max_age_s, stale_if_unavailable_s, entries_max)
        self._flights: dict[tuple[Key, int], asyncio.Task[KvSecret]] = {}
        self.counts = Counts()
        self._watcher = None
        if watch and hasattr(client.kv, "watch"):  # a test double may lack `watch`
            self._watcher = TaskWatcher(client.kv, self._entries, clock)
            weakref.finalize(self, self._watcher.close)

    def __repr__(self) -> str:
        return f"<AsyncCachedKv {self.counts}>"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop watching. The cache keeps working, and its entries expire by age."""
        if self._watcher is not None:
            self._watcher.close()

    def _check_token(self) -> None:
        if self._entries.of_token(self._client.token) and self._watcher is not None:
            self._watcher.end()

    async def get(self, path: str, *, version: int = 0, mount: str = "secret") -> KvSecret:
        """Read a secret like `client.kv.get`, with the same errors, but from the cache if it is fresh."""
        key = Key.of(mount, path, version)
        self._check_token()
        if (cached := self._entries.fresh(key, self._clock())) is not None:
            self.counts.kept += 1
            return cached
        generation = self._entries.generation
        flight = self._flights.get((key, generation))
        if flight is None:
            self.counts.asked += 1
            flight = asyncio.get_running_loop().create_task(self._fetch(key, generation))
            self._flights[key, generation] = flight
            flight.add_done_callback(lambda _: self._flights.pop((key, generation), None))
        else:
            self.counts.waited += 1
        try:
            return own(await shield(flight))  # one caller's cancellation must not affect the others
        except _UNAVAILABLE:
            self._check_token()
            if (old := self._entries.old(key, self._clock())) is None:
                raise
            self.counts.old += 1
            return old

    def forget(self, path: str | None = None, *, mount: str = "secret") -> None:
        """Evict a secret, as after writing it, or everything if `path` is None. Reads in flight are not cached."""
        self._entries.evict(path, mount)

    async def _fetch(self, key: Key, generation: int) -> KvSecret:
        requested_at = self._clock()
        try:
            secret = await self._client.kv.get(key.path, version=key.version, mount=key.mount)
        except Exception as error:
            self._entries.note_failure(key, error)
            raise
        self._check_token()
        if self._entries.keep(key, secret, requested_at, generation) and self._watcher is not None:
            self._watcher.on_cached(key)
        return secret
