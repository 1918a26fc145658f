"""Secrets kept for a while by the application that asks, so that many readers of the same secret are one request.

    cache = CachedKv(client, max_age_s=60)
    password = cache.get("myapp/db").data["password"]

Opt-in, and a cache of its own beside the client: nothing else goes through it. What it promises:

- What is given was current at most `max_age_s` ago. With `stale_if_unavailable_s` it may be that much older, and only
  when the cluster cannot be asked.
- What is kept is watched, from about a second after it was first asked for. So a change is seen as soon as the node
  reports it, and what does not change is not asked for again. Nodes that have no Watch, or are cut off, leave the
  promise above: then an answer is asked for again when it has its age.
- While a secret is being asked for, everybody else who wants it waits for that answer (single-flight). Errors are
  handed to those who waited, and not kept.
- At most `entries_max` secrets are kept; of more, those not used for longest are dropped.
- When the client's token changes, everything is dropped: another token may not be allowed what this one was.
"""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Self

from holdfast.client.aio import AsyncClient
from holdfast.client.cache_entries import Entries, Key, own
from holdfast.client.cache_watchers import TaskWatcher, ThreadWatcher
from holdfast.client.results import KvSecret
from holdfast.client.sync import Client
from holdfast.common.clock import elapsed_s
from holdfast.proto.errors import Overloaded, Unavailable

ENTRIES_MAX = 1000

_CANNOT_BE_ASKED = (Unavailable, Overloaded)


@dataclass
class Counts:
    """How the answers came about: kept, asked for, waited for (somebody else was asking), and old ones (see
    `stale_if_unavailable_s`)."""

    kept: int = 0
    asked: int = 0
    waited: int = 0
    old: int = 0


class CachedKv:
    """See the module. Safe to share between threads.

    max_age_s: how old an answer may be, in seconds.
    stale_if_unavailable_s: how much older when no node can be asked or a rate limit refuses, after the client's own
        retries; 0 for never.
    clock: monotonic seconds.
    watch: whether to be notified of changes, in a thread for each hundred secrets; `close` ends that, as does dropping
        the cache.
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
        self._watcher = None
        if watch and hasattr(client.kv, "watch"):  # what stands for a client in a test may have none
            self._watcher = ThreadWatcher(client.kv, self._entries, self._lock, clock)
            weakref.finalize(self, self._watcher.close)

    def __repr__(self) -> str:
        return f"<CachedKv {self.counts}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Watch no more. The cache serves on, by the age of what it keeps."""
        if self._watcher is not None:
            self._watcher.close()

    def _of_token(self) -> None:
        """Keep nothing of another token. The caller holds the lock."""
        if self._entries.of_token(self._client.token) and self._watcher is not None:
            self._watcher.end()

    def get(self, path: str, *, version: int = 0, mount: str = "secret") -> KvSecret:
        """As `client.kv.get`, from what is kept where that is young enough. Raises what that raises."""
        key = Key.of(mount, path, version)
        with self._lock:
            self._of_token()
            if (kept := self._entries.fresh(key, self._clock())) is not None:
                self.counts.kept += 1
                return kept
            generation = self._entries.generation
            flight = self._flights.get((key, generation))
            if leads := flight is None:
                flight = self._flights[key, generation] = Future()
                self.counts.asked += 1
            else:
                self.counts.waited += 1
        assert flight is not None
        if leads:
            self._ask(key, generation, flight)
        try:
            return own(flight.result())
        except _CANNOT_BE_ASKED:
            with self._lock:
                self._of_token()
                if (old := self._entries.old(key, self._clock())) is None:
                    raise
                self.counts.old += 1
                return old

    def forget(self, path: str | None = None, *, mount: str = "secret") -> None:
        """Drop a secret, as after having written it; without a path everything. What is being asked for is not kept."""
        with self._lock:
            self._entries.forget(path, mount)

    def _ask(self, key: Key, generation: int, flight: Future[KvSecret]) -> None:
        asked_at = self._clock()
        try:
            secret = self._client.kv.get(key.path, version=key.version, mount=key.mount)
        except Exception as error:  # noqa: BLE001  it is for everybody who waits, the one who asked among them
            self._land(key, generation)
            flight.set_exception(error)
            return
        except BaseException:  # this thread is interrupted; the others are not
            self._land(key, generation)
            flight.set_exception(Unavailable("the request was interrupted: ask again"))
            raise
        with self._lock:
            self._of_token()
            if self._entries.keep(key, secret, asked_at, generation) and self._watcher is not None:
                self._watcher.kept(key)
        self._land(key, generation)
        flight.set_result(secret)

    def _land(self, key: Key, generation: int) -> None:
        with self._lock:
            del self._flights[key, generation]


class AsyncCachedKv:
    """See the module. For one event loop, as its client. Arguments as `CachedKv`'s."""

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
        if watch and hasattr(client.kv, "watch"):  # what stands for a client in a test may have none
            self._watcher = TaskWatcher(client.kv, self._entries, clock)
            weakref.finalize(self, self._watcher.close)

    def __repr__(self) -> str:
        return f"<AsyncCachedKv {self.counts}>"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Watch no more. The cache serves on, by the age of what it keeps."""
        if self._watcher is not None:
            self._watcher.close()

    def _of_token(self) -> None:
        if self._entries.of_token(self._client.token) and self._watcher is not None:
            self._watcher.end()

    async def get(self, path: str, *, version: int = 0, mount: str = "secret") -> KvSecret:
        """As `client.kv.get`, from what is kept where that is young enough. Raises what that raises."""
        key = Key.of(mount, path, version)
        self._of_token()
        if (kept := self._entries.fresh(key, self._clock())) is not None:
            self.counts.kept += 1
            return kept
        generation = self._entries.generation
        flight = self._flights.get((key, generation))
        if flight is None:
            self.counts.asked += 1
            flight = asyncio.get_running_loop().create_task(self._ask(key, generation))
            self._flights[key, generation] = flight
            flight.add_done_callback(lambda _: self._flights.pop((key, generation), None))
        else:
            self.counts.waited += 1
        try:
            return own(await asyncio.shield(flight))  # who waits no more does not end it for the others
        except _CANNOT_BE_ASKED:
            self._of_token()
            if (old := self._entries.old(key, self._clock())) is None:
                raise
            self.counts.old += 1
            return old

    def forget(self, path: str | None = None, *, mount: str = "secret") -> None:
        """Drop a secret, as after having written it; without a path everything. What is being asked for is not kept."""
        self._entries.forget(path, mount)

    async def _ask(self, key: Key, generation: int) -> KvSecret:
        asked_at = self._clock()
        secret = await self._client.kv.get(key.path, version=key.version, mount=key.mount)
        self._of_token()
        if self._entries.keep(key, secret, asked_at, generation) and self._watcher is not None:
            self._watcher.kept(key)
        return secret
