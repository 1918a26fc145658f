"""Establishes that no cluster exists yet: every configured node is reachable and empty, and there is no backup."""

from __future__ import annotations

import asyncio

import msgspec

from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.seal.records import SEAL_KEY
from holdfast.proto.errors import HoldfastError, Unavailable
from holdfast.server.config import NodeConfig
from holdfast.server.initialization.obstacle import Obstacle
from holdfast.server.join import automatic
from holdfast.server.snapshots.targets import FolderTarget, Target
from holdfast.storage.decoding import decode_message

CALL = "initialize.survey"

_HAS_BACKUPS = (
    "the snapshot target of {} already holds backups. Restore one (docs/operations/self-initialization.md), or give"
    " a new cluster an empty snapshots.target"
)


class NodeReport(msgspec.Struct, frozen=True, kw_only=True):
    """What a node holds."""

    node_id: str
    is_member: bool
    has_data: bool
    has_backups: bool
    """Whether its snapshot target is a directory with backups, which other nodes may not share."""


class Survey:
    """Asks the configured nodes what they hold, and answers them."""

    def __init__(
        self,
        config: NodeConfig,
        *,
        raft: RaftNode,
        network: PeerNetwork,
        join: automatic.AutomaticJoin,
        target: Target | None,
    ) -> None:
        self._config = config
        self._raft = raft
        self._network = network
        self._join = join
        self._target = target
        network.serve_joining(CALL, self._serve)

    async def check_no_cluster(self) -> None:
        """Raise Obstacle unless this node may create a cluster."""
        cluster = self._config.cluster
        members = {peer.member.node_id: peer.member.cluster_address for peer in self._raft.status().peers}
        configured = {*cluster.retry_join, *(member.cluster_address for member in cluster.initial_members)}
        addresses = await automatic.resolve_all(sorted({*configured, *members.values()} - {cluster.advertise}))
        for report in await asyncio.gather(*map(self._ask, addresses)):
            if isinstance(report, Obstacle):
                raise report
            if report.node_id != self._config.node_id or report.has_data:
                self._check_report(report, is_fellow_member=report.node_id in members)
        try:
            has_backups = await self._has_backups()
        except Unavailable as error:
            raise Obstacle("the snapshot target cannot be listed, and may hold backups", error.message) from None
        if has_backups:
            raise Obstacle(_HAS_BACKUPS.format(self._config.node_id))

    def _check_report(self, report: NodeReport, *, is_fellow_member: bool) -> None:
        name = report.node_id
        if report.has_data:
            raise Obstacle(f"{name} already has the data of a cluster; see its status")
        if report.has_backups:
            raise Obstacle(_HAS_BACKUPS.format(name))
        if is_fellow_member:
            return
        if report.is_member:
            raise Obstacle(f"{name} has already founded a cluster; see its status")
        if name not in self._join.applicants:  # it would not find this node's cluster, and could found another
            raise Obstacle(f"{name} has not asked to join this node; list all nodes in each cluster.retry_join")

    async def _ask(self, address: str) -> NodeReport | Obstacle:
        try:
            reply = await self._network.call_to_join(address, CALL, b"", timeout_s=automatic.TIMEOUT_S)
            return decode_message(reply, NodeReport, "a node's report")
        except HoldfastError as error:
            summary = "a configured node has not confirmed that it is empty; start all nodes"
            return Obstacle(summary, f"{address}: {error.message}")

    async def _serve(self, _node_id: str, _payload: bytes) -> bytes:
        has_backups = isinstance(self._target, FolderTarget) and await self._has_backups()
        status = self._raft.status()
        report = NodeReport(
            node_id=self._config.node_id,
            is_member=bool(status.peers),
            has_data=self._raft.state.get(SEAL_KEY) is not None,
            has_backups=has_backups,
        )
        return msgspec.msgpack.encode(report)

    async def _has_backups(self) -> bool:
        return self._target is not None and await asyncio.to_thread(self._target.has_backups)
