"""The rig for replication: clusters in one event loop, on virtual time."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import structlog
from support.virtual.clusters.keyed import KeyedCluster
from support.virtual.clusters.network import World
from support.virtual.clusters.replicating import ReplicatingCluster
from support.virtual.clusters.served import ServedCluster

from holdfast.cluster.replication.records import Mode
from holdfast.core.plugin import Engine


@asynccontextmanager
async def clusters(*names: str, keys: bool = False, seed: int = 0, nodes: str = "a") -> AsyncIterator[list[Any]]:
    """Yield clusters that do not replicate yet. With `keys`, each is an unsealed KeyedCluster of one node.

    Fails after a fatal error or a repair of the state, which would hide the bug that made it necessary. With `keys`,
    a failed leader job fails the test too.
    """
    world = World(seed)
    made = [(KeyedCluster if keys else ReplicatingCluster)(name, world, nodes) for name in names]
    try:
        with structlog.testing.capture_logs() as logged:
            for cluster in made:
                await cluster.found()
            yield made
        assert not any(cluster.fatal for cluster in made), [cluster.fatal for cluster in made]
        assert not (keys and any(cluster.failed for cluster in made)), [cluster.failed for cluster in made]
        assert not [entry for entry in logged if entry["event"] == "replication_state_differs"]
    finally:
        for cluster in made:
            await cluster.stop()


@asynccontextmanager
async def primary_and_secondary(*engines: Engine) -> AsyncIterator[tuple[ServedCluster, ServedCluster]]:
    """Yield a primary with the mount `secret/`, and a performance secondary that has caught up."""
    async with clusters("A", "B", keys=True) as (a, b):
        primary = ServedCluster(a, engines)
        primary.connect()
        await primary.create_root_token(bootstrap=True)
        await b.follow(a, Mode.PERFORMANCE)
        secondary = ServedCluster(b, engines)
        secondary.connect()
        await secondary.create_root_token(bootstrap=False)
        await secondary.catch_up(primary)
        try:
            yield primary, secondary
        finally:
            await primary.watches.stop()
            await secondary.watches.stop()
