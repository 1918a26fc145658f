"""Watch events invalidate the client cache, and unchanged entries are not refetched."""

import asyncio
import gc
import queue
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
from support.fakes.fake_server import TOKEN, FakeNode

from holdfast.client import Client, ClientConfig
from holdfast.client.cache.entries import Entries, Key
from holdfast.client.cache.kv import AsyncCachedKv, CachedKv
from holdfast.client.cache.watch_plan import WATCHED_MAX, Coverage
from holdfast.client.results import KvEvent, KvEventKind, KvSecret
from holdfast.proto.errors import PermissionDenied, Unavailable, Unimplemented

AGE_S = 10.0


class Clock:
    now = 100.0

    def __call__(self) -> float:
        return self.now


class Watch:
    """A watch with scripted events. `age_s`: the age of the latest heartbeat."""

    def __init__(self, paths: frozenset[str], since: int) -> None:
        self.paths, self.since = paths, since
        self.closed = threading.Event()
        self.age_s = 0.0
        self._events: queue.SimpleQueue[KvEvent | Exception | None] = queue.SimpleQueue()
        self._followed = threading.Semaphore(0)

    def tell(self, kind: KvEventKind | Exception, path: str = "", revision: int = 1) -> None:
        """Send an event and wait until the cache has processed it."""
        self._events.put(kind if isinstance(kind, Exception) else KvEvent(kind, revision, path))
        assert self._followed.acquire(timeout=30)

    def events(self) -> Iterator[KvEvent]:
        while (event := self._events.get()) is not None:
            if isinstance(event, Exception):
                self._followed.release()
                raise event
            yield event
            self._followed.release()

    def close(self) -> None:
        self.closed.set()
        self._events.put(None)


class Kv:
    """Responds with a counter and creates watches."""

    def __init__(self) -> None:
        self.asked = 0
        self.watches: queue.SimpleQueue[Watch] = queue.SimpleQueue()
        self.refusal: Exception | None = None

    def get(self, path: str, *, version: int = 0, mount: str = "secret") -> KvSecret:
        self.asked += 1
        return KvSecret(self.asked, None, data={"n": self.asked})

    def watch(self, paths: frozenset[str], *, mount: str, since: int, heartbeat_s: float) -> Watch:
        if self.refusal is not None:
            raise self.refusal
        watch = Watch(paths, since)
        self.watches.put(watch)
        return watch

    def watched(self) -> Watch:
        """Return the next watch that the cache opens."""
        return self.watches.get(timeout=30)


@pytest.fixture
def rig(monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[CachedKv, Kv, Clock, SimpleNamespace]]:
    monkeypatch.setattr("holdfast.client.cache.watchers.GATHER_S", 0.001)
    kv, clock = Kv(), Clock()
    client = SimpleNamespace(kv=kv, token="one")
    with CachedKv(client, max_age_s=AGE_S, clock=clock) as cache:
        yield cache, kv, clock, client


def standing(cache: CachedKv, kv: Kv, clock: Clock) -> Watch:
    """Return a watch on "a", which was read after the watch was established."""
    cache.get("a")
    watch = kv.watched()
    watch.tell(KvEventKind.STANDING)
    clock.now += AGE_S
    cache.get("a")
    return watch


def test_watch_event_invalidates_cache(rig: Any) -> None:
    cache, kv, clock, _ = rig
    watch = standing(cache, kv, clock)
    assert cache.get("/a/").version == 2
    watch.tell(KvEventKind.WRITTEN, "b")
    assert cache.get("a").version == 2
    watch.tell(KvEventKind.WRITTEN, "a")
    assert cache.get("a").version == 3


def test_heartbeats_keep_unchanged_entries_fresh(rig: Any) -> None:
    cache, kv, clock, _ = rig
    watch = standing(cache, kv, clock)
    for _ in range(5):
        clock.now += AGE_S * 0.9
        watch.tell(KvEventKind.HEARTBEAT)
        assert cache.get("a").version == 2
    clock.now += AGE_S
    assert cache.get("a").version == 3, "no heartbeat came, so nobody knows"


def test_heartbeats_do_not_refresh_a_numbered_version(rig: Any) -> None:
    """It may have another key than the current version, which is the one that the watch checks."""
    cache, kv, clock, _ = rig
    watch = standing(cache, kv, clock)
    first = cache.get("a", version=1)
    clock.now += AGE_S
    watch.tell(KvEventKind.HEARTBEAT)
    assert cache.get("a", version=1) != first


@pytest.mark.parametrize("is_async", [False, True])
async def test_denied_secret_is_not_served_during_a_later_outage(is_async: bool) -> None:
    outcomes = [KvSecret(1, None, data={}), PermissionDenied("denied"), Unavailable("down")]
    kv = SimpleNamespace(get=(mock.AsyncMock if is_async else mock.Mock)(side_effect=outcomes))
    client = SimpleNamespace(kv=kv, token="one")
    cache = (AsyncCachedKv if is_async else CachedKv)(client, max_age_s=0, stale_if_unavailable_s=60, clock=Clock())

    async def get() -> KvSecret:
        return await cache.get("a") if is_async else cache.get("a")

    await get()
    for error in (PermissionDenied, Unavailable):
        with pytest.raises(error):
            await get()


def test_heartbeat_refreshes_only_to_its_timestamp(rig: Any) -> None:
    cache, kv, clock, _ = rig
    watch = standing(cache, kv, clock)
    clock.now += 5
    watch.age_s = 4.0
    watch.tell(KvEventKind.HEARTBEAT)
    clock.now += AGE_S - 4
    assert cache.get("a").version == 3


def test_entry_cached_before_watch_started_is_refetched(rig: Any) -> None:
    cache, kv, clock, _ = rig
    cache.get("a")
    watch = kv.watched()
    clock.now += 1
    watch.tell(KvEventKind.STANDING)
    watch.tell(KvEventKind.HEARTBEAT)
    clock.now += AGE_S - 1
    assert cache.get("a").version == 2, "it may have changed in between"


def test_response_in_flight_during_change_is_not_cached(rig: Any) -> None:
    cache, kv, clock, _ = rig
    watch = standing(cache, kv, clock)
    watch.tell(KvEventKind.WRITTEN, "a")

    def get(path: str, *, version: int, mount: str) -> KvSecret:
        watch.tell(KvEventKind.WRITTEN, "a")  # after the node has responded
        return KvSecret(-1, None, data={})

    real, kv.get = kv.get, get
    assert cache.get("a").version == -1
    kv.get = real
    assert cache.get("a").version == 3


@pytest.mark.parametrize("told", [KvEventKind.RESYNCHRONIZE, PermissionDenied("the policy is gone")])
def test_missed_or_forbidden_events_clear_cache(rig: Any, told: Any) -> None:
    cache, kv, clock, _ = rig
    standing(cache, kv, clock).tell(told)
    gc.collect()
    while cache._watcher._open and isinstance(told, Exception):
        threading.Event().wait(0.001)
    assert cache.get("a").version == 3


def test_entry_ages_from_last_heartbeat_during_outage(rig: Any) -> None:
    cache, kv, clock, _ = rig
    watch = standing(cache, kv, clock)
    clock.now += 9
    watch.tell(KvEventKind.HEARTBEAT)
    watch.tell(Unavailable("no node serves"))
    clock.now += 9
    assert cache.get("a").version == 2
    clock.now += 1
    assert cache.get("a").version == 3


def test_nodes_without_watch_fall_back_to_max_age(rig: Any) -> None:
    cache, kv, clock, _ = rig
    kv.refusal = Unimplemented("this node serves no such method")
    for version in (1, 2, 3):
        assert cache.get("a").version == cache.get("a").version == version
        clock.now += AGE_S


def test_newly_cached_secrets_join_watch_without_gap(rig: Any) -> None:
    cache, kv, clock, _ = rig
    first = standing(cache, kv, clock)
    first.tell(KvEventKind.HEARTBEAT, revision=7)
    cache.get("b")
    second = kv.watched()
    assert (second.paths, second.since) == (frozenset("ab"), 7)
    assert not first.closed.is_set()
    first.tell(KvEventKind.HEARTBEAT, revision=8)
    second.tell(KvEventKind.STANDING, revision=7)
    assert first.closed.wait(30)
    clock.now += 9
    second.tell(KvEventKind.HEARTBEAT)
    clock.now += 9
    assert (cache.get("a").version, cache.get("b").version) == (2, 3)


def test_token_change_closes_watches(rig: Any) -> None:
    cache, kv, clock, client = rig
    watch = standing(cache, kv, clock)
    client.token = "two"
    cache.get("a")
    assert watch.closed.wait(30)
    assert kv.watched().paths == frozenset("a")


@pytest.mark.parametrize("how", ["closed", "dropped"])
def test_discarded_cache_stops_watching(how: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.client.cache.watchers.GATHER_S", 0.001)
    kv = Kv()
    cache = CachedKv(SimpleNamespace(kv=kv, token="one"))
    cache.get("a")
    watch = kv.watched()
    if how == "closed":
        cache.close()
    del cache
    gc.collect()
    assert watch.closed.wait(30)


def test_many_secrets_are_several_watches() -> None:
    coverage = Coverage(Entries(AGE_S, 0.0, 1000))
    begun = [coverage.on_cached(Key("secret", f"s{number}", 0), 0.0) for number in range(WATCHED_MAX + 1)]
    assert begun == [True] + [False] * WATCHED_MAX
    lanes = [coverage.begin(), coverage.begin()]
    assert coverage.begin() is None
    assert sorted(len(lane.paths) for lane in lanes if lane is not None) == [1, WATCHED_MAX]
    assert not coverage.on_cached(Key("secret", "s0", 0), 0.0)
    assert coverage.on_cached(Key("other", "s0", 0), 0.0)


def test_expiring_version_is_not_cached_beyond_max_age() -> None:
    entries = Entries(AGE_S, 0.0, 10)
    key = Key("secret", "a", 0)
    entries.keep(
        key, KvSecret(1, None, deletion_time=datetime.max.replace(tzinfo=UTC), data={}), 5.0, entries.generation
    )
    entries.confirm("secret", ["a"], 0.0, 14.0)
    assert entries.fresh(key, 14.9) is not None
    assert entries.fresh(key, 15.0) is None


def test_version_is_not_returned_after_its_deletion_time() -> None:
    entries = Entries(80_000.0, 1000.0, 10)
    key = Key("secret", "a", 0)
    secret = KvSecret(1, None, deletion_time=datetime.now(UTC) + timedelta(hours=2), data={})
    entries.keep(key, secret, 0.0, entries.generation)
    assert entries.fresh(key, 3600.0) is not None
    assert (entries.fresh(key, 7201.0), entries.old(key, 7201.0)) == (None, None)


async def test_async_cache_matches_sync_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.client.cache.watchers.GATHER_S", 0.0)
    kv, clock = Kv(), Clock()
    told: asyncio.Queue[KvEvent]

    class AsyncWatch:
        age_s = 0.0
        closed = False

        async def events(self) -> AsyncIterator[KvEvent]:
            while not self.closed:
                yield await told.get()
                told.task_done()

        def close(self) -> None:
            self.closed = True
            told.put_nowait(KvEvent(KvEventKind.STANDING, 1))

    watches: list[AsyncWatch] = []

    async def get(path: str, *, version: int, mount: str) -> KvSecret:
        return kv.get(path)

    def watch(_paths: object, **_more: object) -> AsyncWatch:
        watches.append(AsyncWatch())
        return watches[-1]

    async def until(condition: Callable[[], object]) -> None:
        while not condition():  # noqa: ASYNC110  what is waited for is a list
            await asyncio.sleep(0)

    told = asyncio.Queue()

    async def tell(kind: KvEventKind, path: str = "") -> None:
        told.put_nowait(KvEvent(kind, 1, path))
        await told.join()

    client = SimpleNamespace(kv=SimpleNamespace(get=get, watch=watch), token="one")
    async with AsyncCachedKv(client, max_age_s=AGE_S, clock=clock) as cache:
        await cache.get("a")
        await until(lambda: watches)
        await tell(KvEventKind.STANDING)
        clock.now += AGE_S
        await cache.get("a")
        clock.now += 9
        await tell(KvEventKind.HEARTBEAT)
        clock.now += 9
        assert (await cache.get("a")).version == 2
        await tell(KvEventKind.DELETED, "a")
        assert (await cache.get("a")).version == 3
    assert watches[0].closed


def test_node_without_watch_support_is_detected(tmp_path: Path) -> None:
    with FakeNode(tmp_path / "ca") as node:
        config = ClientConfig(addresses=node.address, token=TOKEN, ca_file=node.ca_file)
        with Client(config) as client, CachedKv(client) as cache:
            client.kv.put("a", {"n": 1})
            with pytest.raises(Unimplemented):
                next(iter(client.kv.watch(["a"])))
            assert cache.get("a").data == {"n": 1}
            while cache._watcher is not None and cache._watcher._coverage._rejected_until < 0:
                threading.Event().wait(0.001)
            assert cache.get("a").data == {"n": 1}
            assert node.cluster.methods() == ["Put", "Get"]


def test_burst_of_secrets_beside_a_nearly_full_watch_gets_one_watch_per_hundred() -> None:
    coverage = Coverage(Entries(AGE_S, 0.0, 1000))
    keys = [Key("secret", str(number), 0) for number in range(10 * WATCHED_MAX)]
    for key in keys[: WATCHED_MAX - 1]:
        coverage.on_cached(key, 0.0)
    [first] = iter(coverage.begin, None)
    coverage.received(first, KvEvent(KvEventKind.STANDING, 1), 0.0, 0.0)
    for key in keys:
        coverage.on_cached(key, 0.0)
    assert len(list(iter(coverage.begin, None))) == 10
