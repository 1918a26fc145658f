"""A primary and a performance secondary that serve requests through the real core. One event loop, virtual time."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace

from support.keyed_clusters import KeyedCluster, keyed_clusters
from support.served_clusters import ServedCluster
from support.two_clusters import until

from holdfast.cluster.replication.records import Mode
from holdfast.core import tokens
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import Engine
from holdfast.core.watch import Watches
from holdfast.engines.kv.watch_events import WatchedSecrets
from holdfast.server.replication.connections import clear_caches_after_restores, route_writes, watch_positions
from holdfast.storage.transaction import Transaction


class ConnectedCluster(ServedCluster):
    """A served cluster with watches, connected to its replication as a node is."""

    def __init__(self, cluster: KeyedCluster, engines: Sequence[Engine]) -> None:
        super().__init__(cluster, engines)
        self.watches = Watches(
            self.consensus,
            access=self.core.access,
            subject=WatchedSecrets(),
            barrier=self.open_barrier,
            runtime=cluster.runtime("a"),
            watches_max=10,
            position_at=watch_positions(self.replication, cluster.raft),
        )
        self.replication.folder_queues = self.core.write_queues
        clear_caches_after_restores(cluster.raft, self.core)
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

    async def catch_up(self, primary: ConnectedCluster) -> None:
        await self.cluster.catch_up(primary.cluster)
        await until(lambda: self.replication.shared_writes.reachable, "the feed works")

    def disconnect(self, other: ConnectedCluster) -> None:
        self.cluster.disconnect(other.cluster)

    def reconnect(self, other: ConnectedCluster) -> None:
        self.cluster.reconnect(other.cluster)


@asynccontextmanager
async def primary_and_secondary(*engines: Engine) -> AsyncIterator[tuple[ConnectedCluster, ConnectedCluster]]:
    """Yield a primary with the mount `secret/`, and a performance secondary that has caught up."""
    async with keyed_clusters("A", "B") as (a, b):
        primary = ConnectedCluster(a, engines)
        await primary.create_root_token(bootstrap=True)
        await b.follow(a, Mode.PERFORMANCE)
        secondary = ConnectedCluster(b, engines)
        await secondary.create_root_token(bootstrap=False)
        await secondary.catch_up(primary)
        try:
            yield primary, secondary
        finally:
            await primary.watches.stop()
            await secondary.watches.stop()
