"""Establishes that no cluster exists yet: all configured nodes are empty, with no backup and no member's contact."""

import asyncio
from collections.abc import Collection, Sequence
from pathlib import Path

import msgspec

from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.seal.records import SEAL_KEY
from holdfast.proto.errors import HoldfastError
from holdfast.server.config import NodeConfig
from holdfast.server.initialization.backups import BackupProbe, TargetState
from holdfast.server.initialization.contacts import MemberContacts
from holdfast.server.initialization.obstacle import Obstacle
from holdfast.server.join import automatic
from holdfast.server.service import backup_target
from holdfast.server.snapshots.targets import Target
from holdfast.storage.decoding import decode_message

CALL = "initialize.survey"

_TARGET_SHARE = 0.8
"""The part of the caller's timeout that the snapshot target may take."""

_REJOIN = (
    "This node can join it while it has a leader. If most of its volumes are lost, recover from the survivors, whose"
    " data is newer than any backup: docs/operations/quorum-recovery.md"
)


class NodeReport(msgspec.Struct, frozen=True, kw_only=True):
    """What a node holds."""

    node_id: str
    is_member: bool
    has_data: bool
    has_backups: bool
    """Whether its snapshot target is a directory that may hold backups, which other nodes may not share."""
    target_problem: str = ""
    contacted_by: frozenset[str] = frozenset()
    is_listening: bool = False
    """Whether `contacted_by` may still be incomplete."""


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
        self._backups = BackupProbe(target)
        cluster = config.cluster
        self._configured = {*cluster.retry_join, *(member.cluster_address for member in cluster.initial_members)}
        self.contacts = MemberContacts(Path(config.data_dir))
        network.serve_joining(CALL, self._serve)

    async def find_founders(self) -> set[str]:
        """Return the voters of a new cluster. Raise Obstacle, for the strongest evidence, if one may exist already."""
        members = self._list_members()
        if not (self._configured or members):
            raise Obstacle(
                "this node's file lists no nodes. To add it to a cluster, run `holdfast operator raft join"
                f" {self._config.node_id} CLUSTER_ADDRESS API_ADDRESS` at a member. For a new cluster, list all its"
                " nodes in cluster.retry_join"
            )
        replies = await self._ask_others({*self._configured, *members.values()})
        reports = [reply for reply in replies if isinstance(reply, NodeReport)]
        if survivors := sorted({report.node_id for report in reports if report.has_data}):
            raise Obstacle(f"a cluster exists, and already has the data on {', '.join(survivors)}. {_REJOIN}")
        reports = [report for report in reports if report.node_id != self._config.node_id]
        self.check_no_contact(reports)
        for reply in replies:
            if isinstance(reply, Obstacle):
                raise reply
        for report in reports:
            if report.is_listening:
                raise Obstacle(f"{report.node_id} is still listening for the members of an existing cluster")
        await self._check_no_backups(reports)
        outsiders = [report for report in reports if report.node_id not in members]
        for report in outsiders:
            self._check_applicant(report)
        # Adding any other node takes a token, which nobody has until the cluster is ready.
        admitted = (report.node_id for report in outsiders if self._join.admits(report.node_id))
        return {self._config.node_id, *members, *admitted}

    def check_no_contact(self, reports: Sequence[NodeReport] = ()) -> None:
        """Raise Obstacle if a member of another cluster has contacted this node or a surveyed one."""
        contacts = self.contacts.node_ids.union(*(report.contacted_by for report in reports))
        if unlisted := sorted(contacts.difference(self._list_members())):
            raise Obstacle(f"a cluster exists, and has made contact from {', '.join(unlisted)}. {_REJOIN}")

    async def lists_only_itself(self) -> bool:
        """Return whether this node would survey no other node if it were empty."""
        others = set(self._list_members().values()) - {self._config.cluster.advertise}
        if not self._configured or self._configured & others:
            return False
        replies = await self._ask_others(self._configured)
        return all(isinstance(reply, NodeReport) and reply.node_id == self._config.node_id for reply in replies)

    def _list_members(self) -> dict[str, str]:
        return {peer.member.node_id: peer.member.cluster_address for peer in self._raft.status().peers}

    async def _check_no_backups(self, reports: Sequence[NodeReport]) -> None:
        targets = {report.node_id: TargetState(report.has_backups, report.target_problem) for report in reports}
        targets[self._config.node_id] = await self._backups.inspect(backup_target.TIMEOUT_S)
        for name, target in targets.items():
            if target.problem:
                raise Obstacle(
                    f"on {name}, the snapshot target cannot be listed or written, and may hold backups. Mount or"
                    " repair it; this node's log has the cause",
                    target.problem,
                )
            if target.may_have_backups:
                raise Obstacle(
                    f"the snapshot target of {name} already holds backups. Restore one"
                    " (docs/operations/self-initialization.md), or give a new cluster an empty snapshots.target"
                )

    def _check_applicant(self, report: NodeReport) -> None:
        name = report.node_id
        if report.is_member:
            raise Obstacle(f"{name} has already founded a cluster; see its status")
        if name not in self._join.applicants:  # it would not find this node's cluster, and could found another
            raise Obstacle(f"{name} has not asked to join this node; list all nodes in each cluster.retry_join")

    async def _ask_others(self, addresses: Collection[str]) -> list[NodeReport | Obstacle]:
        """This node answers too if it is listed under another name than the advertised one."""
        resolved = await automatic.resolve_all(sorted(set(addresses) - {self._config.cluster.advertise}))
        return await asyncio.gather(*map(self._ask, resolved))

    async def _ask(self, address: str) -> NodeReport | Obstacle:
        try:
            reply = await self._network.call_to_join(address, CALL, b"", timeout_s=automatic.TIMEOUT_S)
            return decode_message(reply, NodeReport, "a node's report")
        except HoldfastError as error:
            summary = "a configured node has not confirmed that it is empty; start all nodes"
            return Obstacle(summary, f"{address}: {error.message}")

    async def _serve(self, _node_id: str, _payload: bytes) -> bytes:
        target = TargetState()
        if self._backups.is_local and not self._has_data():
            target = await self._backups.inspect(automatic.TIMEOUT_S * _TARGET_SHARE)
        report = NodeReport(
            node_id=self._config.node_id,
            is_member=bool(self._list_members()),
            has_data=self._has_data(),
            has_backups=target.may_have_backups,
            target_problem=target.problem,
            contacted_by=self.contacts.node_ids,
            is_listening=self._config.initialize is not None and not self.contacts.has_listened,
        )
        return msgspec.msgpack.encode(report)

    def _has_data(self) -> bool:
        return self._raft.state.get(SEAL_KEY) is not None
