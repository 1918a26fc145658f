"""Watches on real nodes report every change to authorized clients, across kills, seals and revoked permissions."""

import asyncio
import itertools
import queue
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest
from support.processes.running import Running, eventually, eventually_passes, own_cluster

from holdfast.client import AsyncCachedKv, AsyncClient, CachedKv, Client, errors
from holdfast.client.results import KvEvent, KvEventKind
from holdfast.client.watch import KvWatch

running = own_cluster(3)


class Listener:
    """Iterates over a watch in a thread."""

    def __init__(self, watch: KvWatch) -> None:
        self.watch = watch
        self.heard: queue.SimpleQueue[KvEvent] = queue.SimpleQueue()
        self.error: Exception | None = None
        self._thread = threading.Thread(target=self._listen, daemon=True)
        self._thread.start()

    def _listen(self) -> None:
        try:
            for event in self.watch.events():
                self.heard.put(event)
        except errors.HoldfastError as error:
            self.error = error

    def until(self, wanted: Callable[[KvEvent], bool]) -> KvEvent:
        while not wanted(event := self.heard.get(timeout=60)):
            pass
        return event

    def is_valid(self) -> None:
        self.until(lambda event: event.kind is KvEventKind.HEARTBEAT)

    def ends(self) -> Exception | None:
        self._thread.join(60)
        assert not self._thread.is_alive()
        return self.error


@contextmanager
def listening(client: Client, *paths: str, **more) -> Iterator[Listener]:
    with client.kv.watch(paths, heartbeat_s=1, **more) as watch:
        listener = Listener(watch)
        listener.is_valid()
        yield listener
    assert listener.ends() is None


def test_watch_reports_change_on_every_node(running: Running) -> None:
    clients = [running.client(node.api_address) for node in running.cluster.nodes]
    with (
        listening(clients[0], "every/x") as one,
        listening(clients[1], "every/x") as two,
        listening(clients[2], folders=["every"]) as three,
    ):
        written = clients[1].kv.put("every/x", {"n": 1})
        for listener in (one, two, three):
            event = listener.until(lambda event: event.kind is KvEventKind.WRITTEN)
            assert (event.path, event.version) == ("every/x", written.version)
            assert listener.watch.age_s < 60


def test_watches_of_disconnected_clients_are_removed(running: Running) -> None:
    node = running.cluster.nodes[0]

    def watches() -> float | None:
        return running.metric(node, "holdfast_watches")

    eventually(lambda: not watches(), "the watches of earlier tests are forgotten")
    client = running.client(node.api_address)
    events = client.kv.watch(["gone"]).events()
    next(events)
    eventually(lambda: watches() == 1, "the watch is counted")
    client.close()
    eventually(lambda: not watches(), "the watch is forgotten")


def test_watch_fails_over_without_missing_events(running: Running) -> None:
    first, *others = running.cluster.nodes
    writer = running.client(*(node.api_address for node in others))
    watcher = running.client(first.api_address, *(node.api_address for node in others))
    with listening(watcher, "moving") as listener:
        writer.kv.put("moving", {"n": 1})
        listener.until(lambda event: event.version == 1)
        first.kill()
        writer.kv.put("moving", {"n": 2})
        # A node may not know the changes that preceded its first watch.
        listener.until(lambda event: event.version == 2 or event.kind is KvEventKind.RESYNCHRONIZE)
        writer.kv.put("moving", {"n": 3})
        listener.until(lambda event: event.version == 3)
    running.restart([first])
    running.cluster.wait_serving()


def test_a_sealed_node_ends_its_watches_and_another_one_serves_them(running: Running) -> None:
    first, second, _ = running.cluster.nodes
    alone = running.client(first.api_address)
    with alone.kv.watch(["sealed"]) as watch:
        listener = Listener(watch)
        listener.is_valid()
        with listening(running.client(first.api_address, second.api_address), "sealed") as other:
            running.client(first.api_address).sys.seal()
            assert isinstance(listener.ends(), errors.Sealed)
            running.client(second.api_address).kv.put("sealed", {"n": 1})
            other.until(lambda event: event.version == 1 or event.kind is KvEventKind.RESYNCHRONIZE)
    running.unseal(first)
    running.cluster.wait_serving()


def test_watch_stops_after_token_revocation(running: Running) -> None:
    root = running.client()
    root.logical.write("sys/policies/acl/watcher", {"policy": 'path "secret/data/mine" { capabilities = ["read"] }'})
    made = root.logical.write("auth/token/create", {"policies": ["watcher"], "no_default_policy": True})
    assert made.auth is not None
    for node in running.cluster.nodes:
        client = running.client(node.api_address)
        client.token = made.auth["client_token"]
        with pytest.raises(errors.PermissionDenied):
            next(iter(client.kv.watch(["yours"])))
        with pytest.raises(errors.PermissionDenied):
            next(iter(client.kv.watch(folders=[""])))
    with client.kv.watch(["mine"]) as watch:
        listener = Listener(watch)
        listener.is_valid()
        root.logical.write("auth/token/revoke", {"token": client.token})
        assert isinstance(listener.ends(), errors.Unauthenticated)


@pytest.mark.parametrize("node", [0, 1, 2])
def test_cache_is_invalidated_by_watch(running: Running, node: int) -> None:
    writer = running.client()
    path, numbers = f"cached/{node}", itertools.count(1)
    writer.kv.put(path, {"n": 0})
    with CachedKv(running.client(running.cluster.nodes[node].api_address), max_age_s=3600) as cache:
        assert cache.get(path).data == {"n": 0}

        def sees_a_change() -> None:
            eventually(lambda: cache._watcher and any(lane.is_valid for lane in cache._watcher._open), "it is watched")
            number, asked = next(numbers), cache.counts.asked
            writer.kv.put(path, {"n": number})
            eventually(lambda: cache.get(path).data == {"n": number}, "the change is seen")
            assert cache.counts.asked == asked + 1

        eventually_passes(sees_a_change, "it asks once for a change, unless another node begins to lead")


def test_the_asyncio_client_watches_and_caches_as_well(running: Running) -> None:
    config = running.client()._state.config

    async def main() -> None:
        async with AsyncClient(config) as client:
            await client.kv.put("awaited", {"n": 1})
            async with client.kv.watch(["awaited"]) as watch, AsyncCachedKv(client, max_age_s=3600) as cache:
                events = watch.events()
                assert (await anext(events)).kind is KvEventKind.STANDING
                assert (await cache.get("awaited")).data == {"n": 1}
                for number in itertools.count(2):
                    while not (cache._watcher and any(lane.is_valid for lane in cache._watcher._open)):  # noqa: ASYNC110
                        await asyncio.sleep(0.01)
                    asked = cache.counts.asked
                    version = (await client.kv.put("awaited", {"n": number})).version
                    while (await anext(events)).version != version:
                        pass
                    while (await cache.get("awaited")).data != {"n": number}:  # noqa: ASYNC110
                        await asyncio.sleep(0.01)
                    if cache.counts.asked == asked + 1:  # more after a leader change
                        return

    asyncio.run(asyncio.wait_for(main(), 60))


def test_closing_client_stops_watch_without_cancelling_task(running: Running) -> None:
    async def main() -> None:
        client = AsyncClient(running.client()._state.config)
        events = client.kv.watch(["closed"]).events()
        await anext(events)

        async def listen() -> None:
            async for _ in events:
                pass

        asyncio.get_running_loop().call_later(0.05, lambda: closing.append(asyncio.create_task(client.close())))
        with pytest.raises(RuntimeError, match="closed"):
            await listen()

    closing: list[asyncio.Task[None]] = []
    asyncio.run(asyncio.wait_for(main(), 60))


def test_malformed_watches_are_rejected(running: Running) -> None:
    client = running.client()
    for paths in ([f"x{number}" for number in range(101)], ["a//b"]):
        with pytest.raises(errors.InvalidArgument):
            next(iter(client.kv.watch(paths)))
    for call in (lambda: client.kv.watch(), lambda: client.kv.watch(["a"], heartbeat_s=0)):
        with pytest.raises(errors.InvalidArgument):
            call()
