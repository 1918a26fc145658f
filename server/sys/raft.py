"""`sys/storage/raft`: cluster membership and autopilot, served by the leader."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Protocol

import msgspec

from holdfast.cluster.peer.dialer import DialFailed
from holdfast.cluster.raft.autopilot import AutopilotConfig, ServerState
from holdfast.cluster.raft.consensus import Consensus, Member, PeerProgress
from holdfast.cluster.raft.fitness import CANNOT_SERVE, Impairment
from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Boolean, Duration, Integer, Operation, PathSpec, Response, Text
from holdfast.core.plugin.helpers.times import go_duration, rfc3339_of
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument
from holdfast.server.join.fields import address_of, node_id_of
from holdfast.server.service.members import MemberHealth, check_ready_voter_remains
from holdfast.server.sys import sys_mount

_JOIN = {
    "node_id": Text("The id of the node, which is the common name of its certificate.", required=True),
    "cluster_address": Text("The address at which other nodes reach the node, host:port.", required=True),
    "api_address": Text("The address at which clients reach the node, host:port.", required=True),
    "non_voter": Boolean("Whether the node joins as a non-voter.", default=False),
    "force": Boolean("Add the node even if its cluster address is unreachable.", default=False),
}
_SERVER = {"server_id": Text("The id of the node.", required=True)}
_REMOVE = _SERVER | {
    "force": Boolean(
        "Remove the node even if it is the last ready voter, or writes will block until others have caught up.",
        default=False,
    )
}
_DEMOTE = _SERVER | {"force": Boolean("Demote the node even if it is the last ready voter.", default=False)}

_DURATION_S_MAX = 10 * 365 * 86_400
_AUTOPILOT = {
    "cleanup_dead_servers": Boolean("Whether autopilot removes dead members.", null_value=False),
    "dead_server_last_contact_threshold": Duration(
        "How long a member must be out of contact to count as dead.",
        restricts=False,
        exact=True,
        maximum=_DURATION_S_MAX,
    ),
    "min_quorum": Integer(
        "The minimum number of voters that must remain when dead members are removed.", maximum=2**53
    ),
    "server_stabilization_time": Duration(
        "How long a new member must be healthy before it becomes a voter.",
        restricts=False,
        exact=True,
        maximum=_DURATION_S_MAX,
    ),
    "last_contact_threshold": Duration(
        "How long a member may be out of contact and still count as healthy.",
        restricts=False,
        exact=True,
        maximum=_DURATION_S_MAX,
    ),
    "max_trailing_logs": Integer(
        "How many log entries a member may lag and still count as healthy.",
        restricts=False,
        maximum=2**53,
    ),
}


class RaftSeat(Protocol):
    """The RaftNode methods for changing voters and for autopilot, which the Consensus interface lacks."""

    async def set_voter(self, node_id: str, *, voter: bool, timeout_s: float) -> int: ...

    def autopilot_config(self) -> AutopilotConfig: ...

    async def set_autopilot(
        self, change: Callable[[AutopilotConfig], AutopilotConfig], *, timeout_s: float
    ) -> AutopilotConfig: ...


class RaftPaths:
    """Serves `sys/storage/raft`.

    admitted: called with the node id after a join, also if it was already a member.
    identify: as `PeerNetwork.identify`.
    clock_skew_ms: returns how far a member's clock is ahead of the leader's; None if that is unknown.
    """

    def __init__(
        self,
        consensus: Consensus,
        seat: RaftSeat,
        members: MemberHealth,
        *,
        admitted: Callable[[str], Awaitable[None]],
        identify: Callable[[str], Awaitable[str]],
        check_reaches_leader: Callable[[Member], Awaitable[None]],
        clock_skew_ms: Callable[[str], int | None] = lambda _node_id: None,
        runtime: Runtime,
    ) -> None:
        self._clock_skew_ms = clock_skew_ms
        self._consensus = consensus
        self._seat = seat
        self._members = members
        self._admitted = admitted
        self._identify = identify
        self._check_reaches_leader = check_reaches_leader
        self._runtime = runtime

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for cluster membership and autopilot."""
        read, update = Operation.READ, Operation.UPDATE
        change = node_operation(self._set_autopilot, "Change the autopilot configuration.", _AUTOPILOT)
        return [
            sys_mount(
                "storage/raft",
                "The members of the cluster.",
                PathSpec(
                    "configuration",
                    {read: node_operation(self._list, "List the Raft members.")},
                    "The Raft configuration.",
                    sudo=True,
                ),
                PathSpec(
                    "join",
                    {update: node_operation(self._join, "Add a member.", _JOIN)},
                    "Adds a member to the cluster.",
                    sudo=True,
                ),
                PathSpec(
                    "remove-peer",
                    {update: node_operation(self._remove, "Remove a member.", _REMOVE)},
                    "Removes a member from the cluster.",
                    sudo=True,
                ),
                PathSpec(
                    "promote",
                    {update: node_operation(self._promote, "Promote a non-voter to a voter.", _SERVER)},
                    "Promotes a non-voter.",
                    sudo=True,
                ),
                PathSpec(
                    "demote",
                    {update: node_operation(self._demote, "Demote a voter to a non-voter.", _DEMOTE)},
                    "Demotes a voter.",
                    sudo=True,
                ),
                PathSpec(
                    "autopilot/state",
                    {read: node_operation(self._autopilot_state, "Read the autopilot state.")},
                    "The members' health, as the leader sees it.",
                    sudo=True,
                ),
                PathSpec(
                    "autopilot/configuration",
                    {read: node_operation(self._autopilot_config, "Read the autopilot configuration."), update: change},
                    "The autopilot configuration.",
                    sudo=True,
                    null_clears=True,
                ),
            )
        ]

    async def _list(self, ctx: ActionContext) -> Response:
        status = self._consensus.status()
        return Response(
            data={
                "config": {"index": status.membership_index, "servers": [_peer(peer) for peer in status.peers]},
                "term": status.term,
                "commit_index": status.commit_index,
                "applied_index": status.applied_index,
            }
        )

    async def _join(self, ctx: ActionContext) -> Response:
        member = Member(
            node_id=node_id_of(ctx.data["node_id"]),
            cluster_address=ctx.data["cluster_address"],
            api_address=ctx.data["api_address"],
            voter=not ctx.data["non_voter"],  # once it has caught up
        )
        for name in ("cluster_address", "api_address"):
            address_of(ctx.data, name)
        members = [peer.member for peer in self._consensus.status().peers]
        if not ctx.data["force"] and all(known.node_id != member.node_id for known in members):
            await self._check_identity(member)
            await self._check_reaches_leader(member)
        try:
            index = await self._consensus.add_member(member, timeout_s=ctx.timeout_s)
        except AlreadyExists:
            # Joining again with the same addresses is idempotent, because operators' scripts repeat it.
            if not self._is_member(member):
                raise
            index = self._consensus.status().membership_index
        await self._admitted(member.node_id)
        return Response(data={"joined": True, "index": index})

    async def _check_identity(self, member: Member) -> None:
        """Raise FailedPrecondition unless this node, with a certificate of the cluster, listens at its address."""
        address = member.cluster_address
        try:
            node_id = await self._identify(address)
        except DialFailed as failure:
            raise FailedPrecondition(
                f"the leader cannot connect to {address}, so the node was not added: {failure}. Start the node first,"
                " and check that this is its cluster address, that no firewall blocks it, and that its certificate is"
                " from the cluster's CA. To add the node anyway, use force"
            ) from None
        if node_id != member.node_id:
            found = f"belongs to {node_id}" if node_id else "is not a cluster port"
            raise FailedPrecondition(
                f"{address} {found}, so {member.node_id} was not added: give the node's ID, its cluster address and"
                " its API address, in that order"
            )

    def _is_member(self, wanted: Member) -> bool:
        members = (peer.member for peer in self._consensus.status().peers)
        return any(msgspec.structs.replace(member, voter=wanted.voter) == wanted for member in members)

    async def _remove(self, ctx: ActionContext) -> Response:
        node_id = node_id_of(ctx.data["server_id"], field="server_id")
        await self._check_service_remains(ctx)
        index = await self._consensus.remove_member(node_id, force=ctx.data["force"], timeout_s=ctx.timeout_s)
        return Response(data={"index": index})

    async def _promote(self, ctx: ActionContext, *, voter: bool = True) -> Response:
        node_id = node_id_of(ctx.data["server_id"], field="server_id")
        return Response(data={"index": await self._seat.set_voter(node_id, voter=voter, timeout_s=ctx.timeout_s)})

    async def _demote(self, ctx: ActionContext) -> Response:
        await self._check_service_remains(ctx)
        return await self._promote(ctx, voter=False)

    async def _check_service_remains(self, ctx: ActionContext) -> None:
        if not ctx.data["force"]:
            check_ready_voter_remains(await self._members.assess(), ctx.data["server_id"])

    async def _autopilot_state(self, ctx: ActionContext) -> Response:
        state = await self._members.assess()
        now_s = self._runtime.wall_clock()
        return Response(
            data={
                "healthy": state.healthy,
                "failure_tolerance": state.failure_tolerance,
                "leader": state.leader,
                "voters": list(state.voters),
                "servers": {
                    server.node_id: _server(server, now_s, self._clock_skew_ms(server.node_id))
                    for server in state.servers
                },
            }
        )

    async def _autopilot_config(self, ctx: ActionContext) -> Response:
        return Response(data=_config(self._seat.autopilot_config()))

    async def _set_autopilot(self, ctx: ActionContext) -> Response:
        change = {
            name + ("_s" if isinstance(_AUTOPILOT[name], Duration) else ""): value
            for name, value in ctx.data.items()
            if value is not None
        }
        has_null = ctx.request.vault_api and not _AUTOPILOT.keys().isdisjoint(ctx.request.data)
        if not (change or has_null):
            raise InvalidArgument("no autopilot setting was given: send at least one", field="configuration")
        config = await self._seat.set_autopilot(
            lambda config: msgspec.structs.replace(config, **change), timeout_s=ctx.timeout_s
        )
        return Response(data=_config(config))


def _peer(progress: PeerProgress) -> dict[str, Any]:
    is_seal_known = progress.connected and (progress.eligible or bool(CANNOT_SERVE & sum(progress.impairments)))
    return {
        "node_id": progress.member.node_id,
        "address": progress.member.cluster_address,
        "api_address": progress.member.api_address,
        "leader": progress.leader,
        "voter": progress.member.voter,
        "protocol_version": "3",
        "match_index": progress.match_index,
        "connected": progress.connected,
        "last_contact_ms": max(progress.last_contact_ms, 0),
        "eligible": progress.eligible and Impairment.CLOCK_SKEWED not in progress.impairments,
        "sealed": Impairment.SEALED in progress.impairments if is_seal_known else None,
        "impairments": [impairment.name.lower() for impairment in progress.impairments],
    }


def _server(server: ServerState, now_s: float, clock_skew_ms: int | None) -> dict[str, Any]:
    role = "voter" if server.voter else "non-voter"
    return {
        "id": server.node_id,
        "name": server.node_id,
        "address": server.address,
        "node_status": "alive" if server.healthy or server.reason else "failed",
        "node_type": role,
        "status": "leader" if server.leader else role,
        "healthy": server.healthy,
        "reason": server.reason,
        "last_contact": go_duration(server.last_contact_s),
        "last_index": server.last_index,
        "last_term": server.last_term,
        "stable": go_duration(server.stable_s),
        "stable_since": rfc3339_of(now_s - server.stable_s),
        "clock_skew_ms": clock_skew_ms,
    }


def _config(config: AutopilotConfig) -> dict[str, Any]:
    return {
        name: go_duration(getattr(config, name + "_s")) if isinstance(field, Duration) else getattr(config, name)
        for name, field in _AUTOPILOT.items()
    }
