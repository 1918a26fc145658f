"""Sets up a CoreNode with one secrets engine and the leader's background jobs."""

from collections.abc import Mapping
from typing import Any

from support.node.core_node import CoreNode
from support.node.jobs import LeaderJobs
from support.node.local_consensus import LocalConsensus

from holdfast.core.leases.expiration_manager import GRACE_S
from holdfast.core.plugin import Engine
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.engines.kv import KvEngine

Writes = Mapping[str, Mapping[str, Any]]
"""Request bodies, by path within a mount."""


def engine_node(engine: Engine, consensus: LocalConsensus | None = None) -> CoreNode:
    """Return an uninitialized node that has `jobs` for an engine."""
    node: CoreNode = CoreNode(consensus, engines=[engine], lease_clock=lambda: node.jobs.monotonic)
    node.jobs = LeaderJobs(node, [engine])
    return node


def restart_node(old: CoreNode) -> CoreNode:
    """Return the successor of an `engine_node`: a new process on the same state, which leads."""
    node = CoreNode(
        old.consensus.restarted(),
        keyring=old.barrier.keyring,
        engines=old.engines,
        lease_clock=lambda: old.jobs.monotonic,
    )
    node.time, node.token, node.jobs = old.time, old.token, old.jobs
    node.jobs.attach(node)
    return node


async def mount_engine(node: CoreNode, writes: Writes, path: str = "") -> CoreNode:
    """Initialize an `engine_node`, mount and configure its engine, and skip a new leader's grace period."""
    (engine,) = node.engines
    path = path or engine.type
    await node.bootstrap()
    await node.ask("update", f"sys/mounts/{path}", {"type": engine.type})
    for name, data in writes.items():
        await node.ask("update", f"{path}/{name}", dict(data))
    await node.jobs.expire_leases()
    node.jobs.advance(GRACE_S)
    node.jobs.restart_periodic()
    return node


async def mounted_node(engine: Engine, writes: Writes, consensus: LocalConsensus | None = None) -> CoreNode:
    """Return a node with an engine mounted at `<its type>/`."""
    return await mount_engine(engine_node(engine, consensus), writes)


async def database_node(
    connections: Connections | None = None, consensus: LocalConsensus | None = None, **configs: Mapping[str, Any]
) -> CoreNode:
    """Return a node with the database engine, and a connection for each named configuration."""
    writes = {f"config/{name}": config for name, config in configs.items()}
    return await mounted_node(DatabaseEngine(connections), writes, consensus)


ROTATOR_URL = "postgresql://{{username}}:{{password}}@{{host}}:{{port}}/{{dbname}}?sslmode=verify-full"
"""A rotator for a database on another machine must name its TLS mode."""


async def rotation_node(databases: Any = None, **rotator: Any) -> CoreNode:
    """Return a node that rotates the secrets of `secret/` with this default rotator."""
    node = await engine_node(KvEngine(databases)).bootstrap()
    if rotator.get("type") == "postgresql" and rotator.get("hosts") != ["127.0.0.1"]:
        rotator.setdefault("connection_url", ROTATOR_URL)
    await node.ask("update", "secret/rotators/default", rotator or {"type": "password"})
    return node


async def read_app_secret(node: CoreNode, **parameters: Any) -> Any:
    """Return the data of `secret/app`."""
    return (await node.ask("read", "secret/data/app", parameters))["data"]
