"""`sys/service-status`: the whole summary of a node's service, including the parts that need a token."""

from collections.abc import Awaitable, Callable, Sequence

import msgspec

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Operation, PathSpec, Response
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.gateways.common.health import SERVING_STATES, HealthReport
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.server.members.forwarding import call_member
from holdfast.server.service.members import MemberHealth
from holdfast.server.service.reasons import Reason, explain
from holdfast.server.sys import sys_mount
from holdfast.storage.decoding import decode_message

_CALL = "leader.service"

_TIMEOUT_S = 2.0


class _LeaderView(msgspec.Struct, frozen=True, kw_only=True):
    """What only the leader knows."""

    write_reason: str
    failure_tolerance: int
    failing_members: tuple[str, ...] = ()
    """The members that report a failed check."""


def _refer_to_failing_members(leader: _LeaderView | None, node_id: str) -> str:
    others = [] if leader is None else [member for member in leader.failing_members if member != node_id]
    return f"Checks fail on {', '.join(others)}: run `holdfast status` there." if others else ""


class ServiceStatusPaths:
    """Serves `sys/service-status`, and on the leader the other members' queries for it."""

    def __init__(
        self,
        *,
        health: Callable[[], HealthReport],
        members: MemberHealth,
        is_vault_mode: Callable[[], Awaitable[bool]],
        differing_settings: Callable[[], list[str]] = list,
        calls: PeerCalls,
        runtime: Runtime,
    ) -> None:
        self._health = health
        self._members = members
        self._is_vault_mode = is_vault_mode
        self._differing_settings = differing_settings
        self._calls = calls
        serve_member(calls, _CALL, self._reply, runtime.on_fatal)

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mount."""
        read = node_operation(self._read, "Read whether this node serves reads and writes.", on_leader=False)
        text = "This node's service, and the cluster's failure tolerance, replication role and Vault mode."
        return [sys_mount("service-status", text, PathSpec("", {Operation.READ: read}, text))]

    async def _read(self, ctx: ActionContext) -> Response:
        report = self._health()
        leader = await self._query_leader(report)
        reason = report.reason or ("" if leader is None else leader.write_reason)
        return Response(
            data={
                "node_id": report.node_id,
                "ready": report.ready,
                "serves_reads": report.state in SERVING_STATES,
                "serves_writes": None if leader is None and not reason else not reason,
                "reason": reason,
                "next_step": f"{explain(reason)} {_refer_to_failing_members(leader, report.node_id)}".strip(),
                "failure_tolerance": None if leader is None else leader.failure_tolerance,
                "replication_dr_mode": report.dr_mode,
                "replication_performance_mode": report.performance_mode,
                "vault_mode": await self._is_vault_mode(),
                **({"differing_settings": differing} if (differing := self._differing_settings()) else {}),
            }
        )

    async def _query_leader(self, report: HealthReport) -> _LeaderView | None:
        """Return the leader's view, or None if the leader does not respond or lacks the call."""
        if report.reason == Reason.LEADER_UNREACHABLE:
            return None
        try:
            if report.leader_id == report.node_id:
                return await self._view()
            reply = await call_member(self._calls, report.leader_id, _CALL, b"", timeout_s=_TIMEOUT_S)
        except Fatal:
            raise
        except HoldfastError:
            return None
        return decode_message(reply, _LeaderView, "the leader's service status")

    async def _view(self) -> _LeaderView:
        state = await self._members.assess()
        report = self._health()
        reason = report.reason if report.ready else Reason.LEADER_NOT_READY.value
        return _LeaderView(
            write_reason=reason,
            failure_tolerance=state.failure_tolerance,
            failing_members=tuple(self._members.failures()),
        )

    async def _reply(self, _caller: str, _payload: bytes) -> bytes:
        return msgspec.msgpack.encode(await self._view())
