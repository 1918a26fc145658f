"""A client that caches one secret and relies on a watch, as the SDK's cache does."""

import asyncio

from support.virtual.replication_sim.clients import put
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.model import Value
from support.virtual.replication_sim.world import World, api_path

from holdfast.core.request import Operation, Request
from holdfast.core.watch.messages import Changed, Heartbeat, Resynchronize
from holdfast.engines.kv.engine import VERSIONED_SECRETS

SECRET = "secret/a"


class Watcher:
    """value: the cached value, which counts as current until an event sets `invalid`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.value: Value = None
        self.invalid = True
        self.heartbeats = 0
        self._position = 0
        self._task: asyncio.Task[None] | None = None

    @property
    def connected(self) -> bool:
        return self._task is not None and not self._task.done()

    def connect(self, token: str) -> None:
        self._task = self.cluster.spawn(self._receive(token))

    def disconnect(self) -> None:
        if self._task is not None:
            self._task.cancel()
        self._task = None

    async def _receive(self, token: str) -> None:
        request = Request(operation=Operation.READ, path=api_path(SECRET), token=token, needs=VERSIONED_SECRETS)
        watches = self.cluster.running_node().requests.watches
        async with watches.open([request], since=self._position, heartbeat_s=1) as watch:
            async for message in watch:
                self._position = message.revision
                self.invalid |= isinstance(message, Changed | Resynchronize)
                self.heartbeats += isinstance(message, Heartbeat)


async def watch(world: World) -> None:
    """Check the cache, and then possibly disconnect it and change the secret."""
    watcher = world.watcher = world.watcher or Watcher(world.pick_serving())
    if not watcher.connected and not (watcher.cluster.serves and world.chance(0.8)):
        watcher.cluster = world.pick_serving()
    await _check_cache(world, watcher)
    if world.chance(0.6):
        world.trace.add("  the watch disconnects")
        watcher.disconnect()
    if world.chance(0.6):
        await put(world, world.pick_serving(), SECRET)
        if world.chance(0.5):
            await asyncio.sleep(0.1)
            await _check_cache(world, watcher)


async def _check_cache(world: World, watcher: Watcher) -> None:
    """Check that a change is reported before the next heartbeat, and refresh the cache."""
    cluster = watcher.cluster
    world.trace.add(f"  {cluster}: watch {SECRET}")
    value = await world.read(cluster, SECRET)
    expected = watcher.heartbeats + 1 + watcher.connected  # one heartbeat may be on its way already
    if not watcher.connected:
        watcher.connect(await world.token_for(cluster))
        await asyncio.sleep(0.01)
    await world.wait_until(lambda: watcher.heartbeats >= expected or not watcher.connected, 3)
    if watcher.heartbeats < expected:
        return
    world.counts["cache checked"] += 1
    if not watcher.invalid and watcher.value != value:
        raise Violation(f"watches: {cluster} confirmed the cached {watcher.value}, but {SECRET} is {value}")
    if watcher.invalid:
        watcher.value = await world.read(cluster, SECRET)
        watcher.invalid = False
