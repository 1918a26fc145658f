"""A keyed cluster with a real core, for tests of replication that need mounts, namespaces and engines."""

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Self

from support.node.core_node import CoreNode
from support.node.kv import SavedSnapshots
from support.node.watches import new_watches
from support.virtual.clusters.keyed import KeyedCluster
from support.virtual.clusters.replicating import until

from holdfast.cluster.raft.consensus import Outcome
from holdfast.core import tokens
from holdfast.core.mounts.scope import ROOT
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.plugin import Engine
from holdfast.engines.kv.sys_paths import kv_mounts
from holdfast.server.replication.connections import clear_caches_after_restores, route_writes, watch_positions
from holdfast.server.replication.filters import PathFilters
from holdfast.server.telemetry.instrumented_consensus import InstrumentedConsensus
from holdfast.server.telemetry.metrics import Metrics
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Batch
from holdfast.storage.transaction import Transaction


class ServedCluster(CoreNode):
    """Serves requests from a KeyedCluster's state. It does not survive a restart of that cluster."""

    def __init__(self, cluster: KeyedCluster, engines: Sequence[Engine] = ()) -> None:
        self.cluster, self.replication = cluster, cluster.parts["a"]
        consensus: Any = InstrumentedConsensus(cluster.raft, Metrics(version="test"), cluster.runtime("a"))
        consensus.node_id, consensus.propose_remotely = "a", self._propose
        self.filters = PathFilters(self.replication, consensus, self.open_barrier)
        self.snapshots = SavedSnapshots()
        super().__init__(
            consensus,
            engines=[engine for engine in engines if getattr(engine, "kind", "") != "auth"],
            methods=[engine for engine in engines if getattr(engine, "kind", "") == "auth"],
            system=kv_mounts(self.snapshots, self.filters.check_transfer),
            check_side_effects=self.replication.fence.check_side_effects,
        )
        consensus.check, consensus.check_read = self.replication.check, self.replication.check_read
        self.set_role(
            ClusterRole(check_serving=self.replication.check_serving, check_tokens=self.replication.check_whole)
        )
        self.replication.amend_filters = self.filters.amend

    def open_barrier(self) -> Barrier:
        return self.cluster.seal.barrier

    async def _propose(self, batch: Batch, *, timeout_s: float, **_more: object) -> Outcome:
        return await self.replication.commit_write(batch, timeout_s=timeout_s)

    async def bootstrap(self) -> Self:
        """Create the default mounts and a root token. A performance secondary keeps the token."""
        txn = Transaction(self.consensus, self.open_barrier())
        self.token = await self.core.bootstrap(txn)
        await self.consensus.propose(txn.batch(), timeout_s=10)
        return self

    def snapshot(self) -> str:
        """Save a snapshot for `sys/kv/restore`, and return a time just after it."""
        state = self.cluster.raft.state
        self.snapshots.save(self, [(key, state.get(key).value) for key, _ in state.stored_after(b"")])
        self.time += 2
        return datetime.fromtimestamp(self.time - 1, UTC).isoformat()

    async def enable_kv(self, *mounts: str) -> None:
        """Enable KV engines, each with one secret named `x`. mounts: paths from the root namespace."""
        for mount in mounts:
            namespace, _, name = mount.rpartition("/")
            path = f"{namespace}/sys/mounts/{name}".lstrip("/")
            await self.ask("update", path, {"type": "kv", "options": {"version": "2"}})
            await self.ask("update", f"{mount}/data/x", {"data": {"a": 1}})

    def connect(self) -> None:
        """Route writes through replication and start watches, as a node does. The caller stops `watches`."""
        self.watches = new_watches(
            self.consensus,
            self.core,
            barrier=self.open_barrier,
            runtime=self.cluster.runtime("a"),
            raft=self.cluster.raft,
            watches_max=10,
            position_at=watch_positions(self.replication, self.cluster.raft),
        )
        self.replication.folder_queues = self.core.write_queues
        clear_caches_after_restores(self.cluster.raft, self.core)
        self.replication._on_change = self._on_state_changed
        self._on_state_changed()
        self.watches.start()

    def _on_state_changed(self) -> None:
        self.set_role(replace(self.role, primary=route_writes(self.replication, self.consensus)))
        self.watches.disturbed()

    async def create_root_token(self, *, bootstrap: bool) -> None:
        txn = Transaction(self.cluster.raft, self.open_barrier())
        if bootstrap:
            self.token = await self.core.bootstrap(txn)
        else:
            tokens.create_salt(txn.view(tokens.tokens_prefix(ROOT)), self.runtime.random_bytes)
            self.token = await self.core.create_root_token(txn)
        await self.cluster.raft.propose(txn.batch(), timeout_s=10)

    async def catch_up(self, primary: ServedCluster) -> None:
        await self.cluster.catch_up(primary.cluster)
        await until(lambda: self.replication.shared_writes.reachable, "the feed works")

    def disconnect(self, other: ServedCluster) -> None:
        self.cluster.disconnect(other.cluster)

    def reconnect(self, other: ServedCluster) -> None:
        self.cluster.reconnect(other.cluster)
