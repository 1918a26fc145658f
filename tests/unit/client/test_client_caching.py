"""The client cache: maximum age, size limit and isolation by token."""

import asyncio
import threading
from collections.abc import Callable
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holdfast.client.cache.kv import AsyncCachedKv, CachedKv, Entries, Key
from holdfast.client.results import KvSecret
from holdfast.client.transport.grpc_errors import LocalError
from holdfast.proto.errors import Cancelled, NotFound, Overloaded


class Kv:
    """Responds with a counter or an error. `gate` delays the responses."""

    def __init__(self) -> None:
        self.asked = 0
        self.error: BaseException | None = None
        self.gate = threading.Event()
        self.gate.set()

    def get(self, path: str, *, version: int = 0, mount: str = "secret") -> KvSecret:
        self.asked += 1
        number = self.asked
        assert self.gate.wait(30)
        if self.error is not None:
            raise self.error
        return KvSecret(number, None, data={"n": number})


class Clock:
    now = 100.0

    def __call__(self) -> float:
        return self.now


def made(**settings) -> tuple[CachedKv, Kv, Clock, SimpleNamespace]:
    kv, clock = Kv(), Clock()
    client = SimpleNamespace(kv=kv, token="one")
    return CachedKv(client, clock=clock, **settings), kv, clock, client


def number(cache: CachedKv, path: str = "a") -> int:
    return cache.get(path).data["n"]


def test_response_is_cached_until_max_age() -> None:
    cache, kv, clock, _ = made(max_age_s=10)
    assert [number(cache), number(cache)] == [1, 1]
    clock.now += 9.9
    assert number(cache) == 1
    clock.now += 0.1
    assert number(cache) == 2
    assert (cache.counts.kept, cache.counts.asked, kv.asked) == (2, 2, 2)


def test_cache_age_starts_when_request_is_sent() -> None:
    cache, kv, clock, client = made(max_age_s=10)

    def slow(path: str, *, version: int, mount: str) -> KvSecret:
        clock.now += 9
        return Kv.get(kv, path, version=version, mount=mount)

    client.kv = SimpleNamespace(get=slow)
    number(cache)
    clock.now += 1
    assert number(cache) == 2


def test_caller_mutation_does_not_affect_cache() -> None:
    cache, *_ = made()
    cache.get("a").data["n"] = "changed"
    assert number(cache) == 1


def test_cache_key_includes_version_and_mount() -> None:
    cache, kv, *_ = made()
    for version, mount in ((0, "secret"), (1, "secret"), (0, "other")):
        cache.get("a", version=version, mount=mount)
    assert kv.asked == 3


def test_cache_is_isolated_by_token() -> None:
    cache, _, _, client = made()
    number(cache)
    client.token = "two"
    assert number(cache) == 2
    client.token = "one"
    assert number(cache) == 3


def test_errors_are_not_cached() -> None:
    cache, kv, *_ = made()
    kv.error = NotFound("nothing there")
    with pytest.raises(NotFound):
        number(cache)
    kv.error = None
    assert number(cache) == 2


def test_stale_response_is_served_only_on_opt_in_during_outage() -> None:
    cache, kv, clock, _ = made(max_age_s=10, stale_if_unavailable_s=5)
    strict, strict_kv, strict_clock, _ = made(max_age_s=10)
    number(cache), number(strict)
    kv.error = strict_kv.error = Overloaded("later")
    clock.now += 14
    strict_clock.now += 14
    assert number(cache) == 1
    with pytest.raises(Overloaded):
        number(strict)
    kv.error = NotFound("deleted")
    with pytest.raises(NotFound):
        number(cache)
    kv.error = Overloaded("later")
    clock.now += 1
    with pytest.raises(Overloaded):
        number(cache)


def eventually(condition: Callable[[], object]) -> None:
    while not condition():
        threading.Event().wait(0.001)


def at_once(cache: CachedKv, kv: Kv, threads: int) -> list[object]:
    answers: list[object] = []

    def ask() -> None:
        try:
            answers.append(number(cache))
        except (NotFound, Cancelled, KeyboardInterrupt) as error:
            answers.append(type(error))

    kv.gate.clear()
    running = [threading.Thread(target=ask) for _ in range(threads)]
    for thread in running:
        thread.start()
    eventually(lambda: cache.counts.waited == threads - 1)
    kv.gate.set()
    for thread in running:
        thread.join()
    return answers


def test_concurrent_reads_are_coalesced() -> None:
    cache, kv, *_ = made()
    assert at_once(cache, kv, 8) == [1] * 8
    assert (cache.counts.asked, cache.counts.waited) == (1, 7)


def test_interrupted_read_serves_no_stale_response_to_other_threads() -> None:
    cache, kv, clock, _ = made(max_age_s=10, stale_if_unavailable_s=5)
    number(cache)
    clock.now += 14
    kv.error = KeyboardInterrupt()
    assert set(at_once(cache, kv, 2)) == {KeyboardInterrupt, Cancelled}


def test_coalesced_reads_share_error() -> None:
    cache, kv, *_ = made()
    kv.error = NotFound("nothing there")
    assert at_once(cache, kv, 4) == [NotFound] * 4


@pytest.mark.parametrize("what", ["token", "forget"])
def test_response_in_flight_during_token_change_or_invalidation_is_not_cached(what: str) -> None:
    cache, kv, _, client = made()
    kv.gate.clear()
    first = threading.Thread(target=number, args=(cache,))
    first.start()
    eventually(lambda: kv.asked)
    if what == "token":
        client.token = "two"
    else:
        cache.forget("a")
    kv.gate.set()
    first.join()
    assert number(cache) == 2


def test_invalidation_drops_one_secret_or_all() -> None:
    cache, kv, *_ = made()
    for path in ("a", "b", "c"):
        number(cache, path)
    cache.forget("a")
    number(cache, "b"), number(cache, "a")
    assert kv.asked == 4
    cache.forget()
    number(cache, "b")
    assert kv.asked == 5


def test_least_recently_used_entry_is_evicted() -> None:
    cache, kv, *_ = made(entries_max=2)
    for path in ("a", "b", "a", "c", "a"):
        number(cache, path)
    assert kv.asked == 3
    number(cache, "b")
    assert kv.asked == 4


@pytest.mark.parametrize("setting", [{"max_age_s": -1}, {"stale_if_unavailable_s": 1e9}, {"entries_max": 0}])
def test_invalid_settings_are_rejected(setting: dict) -> None:
    with pytest.raises(LocalError):
        made(**setting)


def test_cache_does_not_display_secrets() -> None:
    cache, *_ = made()
    number(cache, "path/of/secret")
    assert "path" not in repr(cache)
    assert "path" not in repr(cache._entries)
    assert "one" not in repr(cache._entries)


@given(
    st.lists(
        st.tuples(st.sampled_from("abcd"), st.floats(0, 5), st.sampled_from(["one", "two"])), min_size=1, max_size=60
    )
)
def test_cache_never_serves_expired_entry_or_another_token(steps: list[tuple[str, float, str]]) -> None:
    entries, now, asked = Entries(6.0, 0.0, 2), 0.0, {}
    for path, later, token in steps:
        now += later
        entries.of_token(token)
        key = Key("secret", path, 0)
        if (found := entries.fresh(key, now)) is None:
            entries.keep(
                key, KvSecret(1, None, data={"at": now, "token": token, "path": path}), now, entries.generation
            )
            asked[path] = now
        else:
            assert found.data == {"at": asked[path], "token": token, "path": path}
            assert now - asked[path] < 6.0
        assert len(entries._kept) <= 2


async def test_async_cache_matches_sync_cache() -> None:
    kv, clock = Kv(), Clock()
    asking = asyncio.Event()

    async def get(path: str, *, version: int = 0, mount: str = "secret") -> KvSecret:
        await asking.wait()
        return kv.get(path, version=version, mount=mount)

    client = SimpleNamespace(kv=SimpleNamespace(get=get), token="one")
    cache = AsyncCachedKv(client, max_age_s=10, stale_if_unavailable_s=5, clock=clock)
    first, *others = [asyncio.create_task(cache.get("a")) for _ in range(5)]
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    first.cancel()  # the first caller stops waiting
    await asyncio.sleep(0)
    asking.set()
    assert [answer.version for answer in await asyncio.gather(*others)] == [1] * 4
    assert (await cache.get("a")).version == 1
    assert (cache.counts.asked, cache.counts.waited, cache.counts.kept) == (1, 4, 1)
    clock.now += 12
    kv.error = Overloaded("later")
    assert (await cache.get("a")).version == 1
    client.token = "two"
    with pytest.raises(Overloaded):
        await cache.get("a")
    kv.error = None
    assert (await cache.get("a")).version > 1
    cache.forget()
    await cache.get("a")
    assert cache.counts.old == 1
