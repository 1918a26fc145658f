"""A cluster of one real node, with its disk in memory and without sockets.

A copy of this module runs the last release (`credentials_sim/releases.py`), so it imports only what that release has.
"""

import asyncio
import contextvars
import random
import shutil
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any

from support.node.memory_home import MemoryHome
from support.node.memory_store import MemoryStore
from support.virtual.replication_sim.database import PLUGIN, Database
from support.virtual.replication_sim.environment import CLUSTER_NAME, Trace
from support.virtual.replication_sim.network import Network
from support.virtual.replication_sim.simulated_node import SimulatedNode, create_certificates

from holdfast.auth.approle import ApproleMethod
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.raft.timing import Timing
from holdfast.cluster.replication.records import Bookmark, Mode, ReplicationState, Site
from holdfast.cluster.runtime import Runtime
from holdfast.core.request import Operation, Request, Response
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import Fatal, OutcomeUnknown, ShareRejected, Unavailable
from holdfast.server.config import ApiConfig, ClusterConfig, InitialMember, NodeConfig, SealSettings

TIMEOUT_S = 2.0
_MODE_OFF = {"vault_mode": False, "strict_rules": False}
_UNIX_TIME_S = 1_800_000_000.0

_UNUSED_JOBS = (
    "metrics interval",
    "certificate files",
    "standstill",
    "disk",
    "certificates",
    "versions",
    "lost audit logs",
    "feature level",
    "addresses",
    "loaded snapshots",
    "keep-alive",
)
_PROBE_JOBS = ("admission probe", "read barrier probe", "links")
_SLOW_JOBS = ("housekeeping", "deferred writes", "leases", "purge hold")


async def _rest_longer(rest_s: float) -> None:
    """Pause an idle job for longer than the product does, to save CPU time."""
    await asyncio.sleep(rest_s if rest_s < 0.5 else 8.0)


def _choose_raft_timing(config: NodeConfig) -> Timing:
    """A node without peers needs no frequent ticks."""
    if len(config.cluster.initial_members) == 1:
        return Timing(idle_heartbeat_s=5.0, rest_s=5.0, state_compare_s=60.0)
    return Timing()


class Cluster:
    """Starts and crashes a node, sends requests to it, and shows its replication state.

    members: the nodes of the cluster. If there are several, each is an instance of this class.
    joins: whether the node is configured without initial members, and so waits to be added.
    engines: the plugins that the node loads. With fewer, it starts faster.
    probes_readiness: whether the readiness probes run. Otherwise they count as passed, to save CPU time.
    clock_error_s: how far the node's wall clock is ahead.
    settings: further fields of the node's configuration, for its next start.
    node: None while the cluster is down.
    shares: the unseal keys that may be in force, newest first.
    """

    def __init__(
        self, name: str, *, folder: Path, network: Network, database: Database, rng: random.Random, trace: Trace
    ) -> None:
        self.name = name
        self.members: tuple[str, ...] = (name,)
        self.joins = False
        self.engines = (KvEngine, ApproleMethod, lambda: DatabaseEngine(Connections({PLUGIN: database})))
        self.probes_readiness = False
        self.raft_timing: Callable[[NodeConfig], Timing] = _choose_raft_timing
        self.clock_error_s = 0.0
        self.settings: dict[str, Any] = {}
        self.network = network
        self.database = database
        self.folder = folder / name
        self._rng = rng
        self._trace = trace
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self.journal, self.home = MemoryStore(), MemoryHome()
        self.node: SimulatedNode | None = None
        self._latest_node: SimulatedNode | None = None
        self._stopping: asyncio.Task[None] | None = None
        self.shares: list[str] = []
        self.before_crash: Callable[[], None] = lambda: None
        self.folder.mkdir()
        network.clusters[name] = self

    def __str__(self) -> str:
        return self.name

    # The process

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run work in the node's process: a crash cancels it."""
        context = contextvars.Context()
        context.run(CLUSTER_NAME.set, self.name)
        task = asyncio.create_task(work, context=context)
        self._tasks[task] = None
        task.add_done_callback(self._forget)
        return task

    def _forget(self, task: asyncio.Task[Any]) -> None:
        del self._tasks[task]
        if not task.cancelled() and isinstance(error := task.exception(), Fatal):
            self.report_fatal(error)

    def report_fatal(self, error: Fatal) -> None:
        self._trace.violations.append(f"keys: {self} exits with {type(error).__name__}: {error}")

    def runs_job(self, name: str) -> bool:
        """Return whether the node needs this background job."""
        if name == "clock":
            return len(self.members) > 1
        if name in _PROBE_JOBS:
            return self.probes_readiness
        return name not in _UNUSED_JOBS

    def choose_rest(self, job: str, rest: Callable[[float], Awaitable[None]]) -> Callable[[float], Awaitable[None]]:
        """Return how a job pauses. rest: as in the product."""
        return _rest_longer if job in _SLOW_JOBS else rest

    async def start(self) -> None:
        """Start the node, sealed, and wait until it leads."""
        await self.wait_until_stopped()
        tls, address = create_certificates(self.members[0]), f"{self.name}:8200"
        members = tuple(
            InitialMember(node_id=name, cluster_address=f"{name}:8200", api_address=f"{name}:8200")
            for name in (() if self.joins else self.members)
        )
        config = NodeConfig(
            node_id=self.name,
            cluster_name=self.members[0],
            data_dir=str(self.folder),
            api=ApiConfig(bind=address, advertise=address, tls=tls),
            cluster=ClusterConfig(bind=address, advertise=address, tls=tls, initial_members=members),
            **{"seal": SealSettings(seal_on_quorum_loss=False), **_MODE_OFF} | self.settings,
        )
        clock, rng = asyncio.get_running_loop().time, random.Random(self._rng.random())
        runtime = Runtime(clock, lambda: _UNIX_TIME_S + clock() + self.clock_error_s, rng.randbytes, rng)

        async def start() -> SimulatedNode:
            node = SimulatedNode(self, config, runtime)
            await node.start()
            return node

        self.node = self._latest_node = await self.spawn(start())
        self.node.endpoint.open_sessions()
        await self.wait_until_leading()

    async def wait_until_leading(self) -> None:
        """Wait until the node leads, if it is its cluster's only one."""
        if len(self.members) > 1:
            return
        async with asyncio.timeout(30):
            while self.node is not None and not self.node.consensus.raft.status().ready:  # noqa: ASYNC110 - virtual time
                await asyncio.sleep(0.05)

    def crash(self) -> None:
        """Cut the power: requests get no response, and writes that were not synced may be lost."""
        self.before_crash()
        node, self.node = self.node, None
        if node is not None:
            node.endpoint.close_sessions()
            for task in self._tasks:
                task.cancel()
            self._stopping = self.spawn(self._stop(node))

    async def _stop(self, node: SimulatedNode) -> None:
        await node.consensus.raft.stop()  # first, so that stopping the other components writes nothing
        await node.discard()
        if leftovers := asyncio.get_running_loop().tasks_of(self.name):  # such as shielded requests
            for task in leftovers:
                task.cancel()
            await asyncio.wait(leftovers)
        self.journal = self.journal.crash(unsynced_kept=self._rng.randint(0, self.journal.unsynced_writes))
        self.home = self.home.crash(unsynced_kept=self._rng.randint(0, self.home.store.unsynced_writes))

    async def wait_until_stopped(self) -> None:
        if self._stopping is not None:
            await self._stopping

    async def initialize(self) -> str:
        """Start as a new cluster with empty disks, unseal it, and return its root token."""
        self.crash()
        await self.wait_until_stopped()
        self.journal, self.home = MemoryStore(), MemoryHome()
        shutil.rmtree(self.folder)
        self.folder.mkdir()
        await self.start()
        created = await self.request("update", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self.shares = created.data["keys"]
        await self.unseal()
        return created.data["root_token"]

    async def unseal(self) -> None:
        await self.wait_until_leading()
        for share in self.shares:
            try:
                await self.request("update", "sys/unseal", {"key": share})
            except ShareRejected:
                continue
            return
        self._trace.violations.append(f"keys: no key share unseals {self}")

    # Requests

    async def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run work in the node and return its result. Raises OutcomeUnknown if the node crashes first."""
        task = self.spawn(work)
        try:
            await asyncio.wait({task})
        finally:
            task.cancel()  # a server cancels the request of a client that has left
        if task.cancelled():
            raise OutcomeUnknown(f"{self} crashed")
        return task.result()

    def running_node(self) -> SimulatedNode:
        if self.node is None:
            raise Unavailable(f"{self} is down")
        return self.node

    async def request(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Response:
        more.setdefault("timeout_s", TIMEOUT_S)
        request = Request(operation=Operation(operation), path=path, data=data or {}, **more)
        return await self.run(self.running_node().requests.handle(request))

    # The replication state. The checks use it to tell which history a cluster belongs to.

    @property
    def unsealed(self) -> bool:
        return self.node is not None and not self.node.sealed

    @property
    def replication_state(self) -> ReplicationState:
        """The replication state; for a cluster that is down, the one that it had last."""
        assert self._latest_node is not None
        replication_state = self._latest_node.consensus.replication.state_tracker.current
        assert replication_state is not None
        return replication_state

    @property
    def replicates(self) -> bool:
        """Whether replication is enabled."""
        return (
            self._latest_node is not None and self._latest_node.consensus.replication.state_tracker.current is not None
        )

    @property
    def site(self) -> Site:
        return self.running_node().consensus.replication.site()

    @property
    def following(self) -> ReplicationState | None:
        return self.replication_state.following if self.replicates else None

    @property
    def is_primary(self) -> bool:
        """Whether this cluster owns the shared data."""
        return self.following is None

    @property
    def serves(self) -> bool:
        """Whether this cluster is unsealed and not a DR secondary."""
        return self.unsealed and (self.following is None or self.following.mode is Mode.PERFORMANCE)

    @property
    def upstream(self) -> Cluster | None:
        """The cluster that this one replicates from."""
        site = None if self.following is None else self.following.primary
        return None if site is None else self.network.clusters[next(iter(site.nodes))]

    @property
    def epoch(self) -> str:
        """The epoch of the primary that commits this cluster's shared writes."""
        return self.replication_state.shared_epochs[-1].id

    @property
    def state(self) -> StateMachine:
        return self.running_node().consensus.raft.state

    @property
    def bookmark(self) -> Bookmark | None:
        return self.running_node().consensus.replication.receiver.current

    @property
    def copying(self) -> bool:
        """Whether this cluster is running and has an unfinished copy."""
        return self.node is not None and not self.node.consensus.replication.state_tracker.whole

    @property
    def restoring(self) -> bool:
        """Whether a snapshot restore is in progress."""
        return self.node is not None and self.node.leader.snapshots.restorer._lock.locked()

    @property
    def data_epoch(self) -> str:
        """The epoch of the shared data that this cluster serves or would serve when promoted; empty if unknown."""
        if self.following is None:
            return self.epoch
        if self.bookmark is None or self.following.upstream is not None:
            return ""
        return self.bookmark.held(self.state.restored_at).epoch
