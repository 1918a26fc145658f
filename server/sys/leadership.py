"""The paths `sys/leader`, `sys/ha-status`, `sys/step-down` and `sys/host-info`."""

import asyncio
import os
import platform
import shutil
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from pathlib import Path
from typing import Any

from holdfast.cluster.raft.consensus import Consensus, ConsensusStatus, PeerProgress, Role
from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Operation, PathSpec, Response
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.internal.contract import ActionContext, Guard, node_operation
from holdfast.server.members.member_status import MemberStatus
from holdfast.server.sys import sys_mount

_NEVER = "0001-01-01T00:00:00Z"


class LeadershipPaths:
    """Serves the leadership and host paths.

    folder: the node's data folder. api_scheme: the scheme that this node advertises, which is assumed for all nodes.
    query_member: returns a member's own status, or None if it is unknown.
    drain_plugins: returns a block in which no binary plugin has a call in progress.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        folder: Path,
        runtime: Runtime,
        api_scheme: str = "https",
        query_member: Callable[[str], Awaitable[MemberStatus | None]] | None = None,
        drain_plugins: Callable[[], AbstractAsyncContextManager[None]] = nullcontext,
    ) -> None:
        self._drain_plugins = drain_plugins
        self._query_member = query_member
        self._api_scheme = api_scheme
        self._consensus = consensus
        self._folder = folder
        self._runtime = runtime
        self._elected = 0, _NEVER
        """The last term in which this node became the leader, and when."""
        consensus.on_role_change(self._role_changed)

    def _role_changed(self, status: ConsensusStatus) -> None:
        if status.role is Role.LEADER and status.term != self._elected[0]:
            self._elected = status.term, rfc3339_of(self._runtime.wall_clock()) or _NEVER

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for the leader, HA status, step-down and host information paths."""
        read = Operation.READ
        leader = node_operation(self._leader, "Read which node is the leader.", guard=Guard.NOTHING, on_leader=False)
        step_down = node_operation(self._step_down, "Transfer leadership to another node.")
        host = node_operation(self._host, "Read information about this node's host.", on_leader=False)
        return [
            sys_mount(
                "leader", "The cluster's leader.", PathSpec("", {read: leader}, "The leader, as this node knows it.")
            ),
            sys_mount(
                "ha-status",
                "The members that the leader knows.",
                PathSpec(
                    "",
                    {read: node_operation(self._members, "List the members and their high availability status.")},
                    "The members' high availability status.",
                ),
            ),
            sys_mount(
                "step-down",
                "Makes the leader step down.",
                PathSpec("", {Operation.UPDATE: step_down}, "Transfers the leadership to another member.", sudo=True),
            ),
            sys_mount(
                "host-info",
                "Host information.",
                PathSpec("", {read: host}, "Information about the machine that this node runs on.", sudo=True),
            ),
        ]

    async def _leader(self, ctx: ActionContext) -> Response:
        status = self._consensus.status()
        leader = next((peer.member for peer in status.peers if peer.member.node_id == status.leader_id), None)
        return Response(
            data={
                "ha_enabled": True,
                "is_self": status.role is Role.LEADER,
                "active_time": self._elected[1] if status.role is Role.LEADER else _NEVER,
                "leader_address": f"{self._api_scheme}://{leader.api_address}" if leader else "",
                "leader_cluster_address": f"https://{leader.cluster_address}" if leader else "",
                "performance_standby": False,
                "raft_committed_index": status.commit_index,
                "raft_applied_index": status.applied_index,
                "leader_id": status.leader_id,
                "term": status.term,
            }
        )

    async def _members(self, ctx: ActionContext) -> Response:
        status = self._consensus.status()
        return Response(data={"nodes": await asyncio.gather(*(self._member(peer, status) for peer in status.peers))})

    async def _member(self, peer: PeerProgress, status: ConsensusStatus) -> dict[str, Any]:
        reported = await self._query_member(peer.member.node_id) if self._query_member and peer.connected else None
        active, silent_ms = peer.member.node_id == status.leader_id, peer.last_contact_ms
        return {
            "hostname": peer.member.node_id,
            "api_address": f"{self._api_scheme}://{peer.member.api_address}",
            "cluster_address": f"https://{peer.member.cluster_address}",
            "active_node": active,
            "last_echo": None if active or silent_ms < 0 else rfc3339_of(self._runtime.wall_clock() - silent_ms / 1000),
            "sealed": None if reported is None else reported.sealed,
            "version": "" if reported is None else reported.version,
        }

    async def _step_down(self, ctx: ActionContext) -> Response:
        status = self._consensus.status()
        if all(peer.member.node_id == status.node_id for peer in status.peers) and ctx.request.vault_api:
            return Response()  # a single Vault node steps down and is elected again
        async with self._drain_plugins():
            successor = await self._consensus.transfer_leadership(timeout_s=ctx.timeout_s)
        return Response(data={"new_leader_id": successor})

    async def _host(self, ctx: ActionContext) -> Response:
        disk, load = shutil.disk_usage(self._folder), os.getloadavg()
        page = os.sysconf("SC_PAGE_SIZE")
        return Response(
            data={
                "timestamp": rfc3339_of(self._runtime.wall_clock()),
                "host": {
                    "hostname": platform.node(),
                    "os": platform.system().lower(),
                    "kernelVersion": platform.release(),
                },
                "cpu": [{"cpu": number} for number in range(os.cpu_count() or 0)],
                "load": {"load1": load[0], "load5": load[1], "load15": load[2]},
                "memory": {
                    "total": page * os.sysconf("SC_PHYS_PAGES"),
                    "available": page * os.sysconf("SC_AVPHYS_PAGES"),
                },
                "disk": [{"total": disk.total, "free": disk.free, "used": disk.used}],
            }
        )
