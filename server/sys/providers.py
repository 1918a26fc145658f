"""`sys/seal-provider`: adds, removes, lists and tests auto-unseal providers while the cluster runs."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.providers.catalogue import TYPES
from holdfast.cluster.seal.providers.declarations import BACKUPS_WARNING, Difference
from holdfast.cluster.seal.providers.health import ProviderStatus
from holdfast.cluster.seal.providers.manager import ProviderManager
from holdfast.cluster.seal.providers.records import ProviderRecord
from holdfast.cluster.seal.providers.wraps import ProviderWraps, Spec
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Integer, Object, Operation, PathSpec, Response, Text
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.proto.errors import HoldfastError, InvalidArgument
from holdfast.server.members.forwarding import call_member
from holdfast.server.seal.provider_enrolment import ProviderEnrolment
from holdfast.server.sys import sys_mount
from holdfast.storage.decoding import MALFORMED

HEALTH_CALL = "seal-provider.health"
MEMBER_TIMEOUT_S = 3.0
"""The timeout for a member's provider health report, which the member serves from memory."""

PARAMETERS_MAX = 16
NAME_CHARS_MAX = 64

_ADD = {
    "type": Text("The provider's type, such as transit."),
    "priority": Integer("The provider with the lowest number is tried first.", default=0),
    "parameters": Object(
        "The provider's settings, such as its address and key name.",
        values=Text("The value of a setting.", bytes_max=65_536),
        count_max=PARAMETERS_MAX,
    ),
}

_Statuses = msgspec.msgpack.Decoder(tuple[ProviderStatus, ...])


class SealProviderPaths:
    """Serves `sys/seal-provider`. Changes run on the leader; a test runs on the node that receives the request."""

    def __init__(
        self,
        node_id: str,
        *,
        consensus: Consensus,
        calls: PeerCalls,
        wraps: ProviderWraps,
        manager: ProviderManager,
        enrolment: ProviderEnrolment,
        runtime: Runtime,
    ) -> None:
        self._node_id = node_id
        self._consensus = consensus
        self._calls = calls
        self._wraps = wraps
        self._manager = manager
        self._enrolment = enrolment
        serve_member(calls, HEALTH_CALL, self._serve_health, runtime.on_fatal)

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for managing auto-unseal providers."""
        name = {"name": "The name of the provider."}
        look = node_operation(
            self._list, "List the auto-unseal providers and their health on each member.", on_leader=False
        )
        test = node_operation(self._test, "Test the auto-unseal provider from this node.", on_leader=False)
        apply = {Operation.UPDATE: node_operation(self._apply, "Wrap the root key with the provider's declared key.")}
        finish = {Operation.UPDATE: node_operation(self._finish, "Drop the old wrap without waiting for every member.")}
        provider_operations = {
            Operation.UPDATE: node_operation(self._add, "Add an auto-unseal provider.", _ADD),
            Operation.DELETE: node_operation(self._remove, "Remove an auto-unseal provider."),
        }
        return [
            sys_mount(
                "seal-provider",
                "Auto-unseal providers, which unseal a node without key shares.",
                PathSpec("", {Operation.READ: look}, "The auto-unseal providers.", sudo=True),
                PathSpec("{name}", provider_operations, "An auto-unseal provider.", captures=name, sudo=True),
                PathSpec(
                    "{name}/test", {Operation.READ: test}, "Tests an auto-unseal provider.", captures=name, sudo=True
                ),
                PathSpec("{name}/apply", apply, "Moves a provider to another key.", captures=name, sudo=True),
                PathSpec("{name}/finish", finish, "Ends the move to another key.", captures=name, sudo=True),
            )
        ]

    async def _add(self, ctx: ActionContext) -> Response:
        spec = Spec(
            name=_name(ctx),
            type=ctx.data["type"],
            priority=ctx.data["priority"],
            parameters=ctx.data["parameters"] or {},
        )
        return Response(data=_provider(await self._wraps.add(spec, timeout_s=ctx.timeout_s)))

    async def _remove(self, ctx: ActionContext) -> Response:
        await self._wraps.remove(_name(ctx), timeout_s=ctx.timeout_s)
        return Response()

    async def _apply(self, ctx: ActionContext) -> Response:
        record = await self._enrolment.apply(_name(ctx), timeout_s=ctx.timeout_s)
        return Response(data=_provider(record), warnings=(BACKUPS_WARNING,) if record.previous else ())

    async def _finish(self, ctx: ActionContext) -> Response:
        await self._enrolment.finish(_name(ctx), timeout_s=ctx.timeout_s)
        return Response(warnings=(BACKUPS_WARNING,))

    async def _list(self, ctx: ActionContext) -> Response:
        stored = await self._wraps.stored()
        members = sorted(peer.member.node_id for peer in self._consensus.status().peers)
        async with asyncio.TaskGroup() as group:
            queries = [group.create_task(self._query_health(node_id)) for node_id in members]
        return Response(
            data={
                "providers": [_provider(record) for record in stored.providers],
                "members": [task.result() for task in queries],
            }
        )

    async def _test(self, ctx: ActionContext) -> Response:
        status = await self._manager.test(_name(ctx))
        return Response(data={"node_id": self._node_id, "provider": provider_health(status, message=True)})

    async def _query_health(self, node_id: str) -> dict[str, Any]:
        statuses, error = tuple(self._manager.statuses), ""
        if node_id != self._node_id:
            try:
                reply = await call_member(self._calls, node_id, HEALTH_CALL, b"", timeout_s=MEMBER_TIMEOUT_S)
                statuses = _Statuses.decode(reply)
            except HoldfastError as problem:
                statuses, error = (), problem.message
            except MALFORMED:
                statuses, error = (), "cannot decode the member's response"
        providers = [provider_health(status, message=True) for status in statuses]
        return {"node_id": node_id, "providers": providers, "error": error}

    async def _serve_health(self, caller: str, payload: bytes) -> bytes:
        return msgspec.msgpack.encode(tuple(self._manager.statuses))


def _name(ctx: ActionContext) -> str:
    name = ctx.fields["name"]
    if len(name) > NAME_CHARS_MAX:
        raise InvalidArgument("name is not a valid name for an auto-unseal provider", field="name")
    return name


def _provider(record: ProviderRecord) -> dict[str, Any]:
    """Return a provider's stored settings, without the wrapped root key."""
    return {
        "name": record.name,
        "type": record.type,
        "priority": record.priority,
        "parameters": record.parameters,
        "enrolled_time": rfc3339_of(record.enrolled_ms / 1000),
        "enrolled_by": record.enrolled_by,
        "development": _for_development(record.type),
    }


def provider_health(status: ProviderStatus, *, message: bool) -> dict[str, Any]:
    """Return a provider's health on one node.

    message: whether to include the error message, which may name files and addresses and is for operators only.
    """
    texts = status.message, status.difference.message if status.difference else ""
    return {
        "name": status.name,
        "type": status.type,
        "priority": status.priority,
        "health": status.health.value,
        "last_check": rfc3339_of(status.checked_s),
        "last_success": rfc3339_of(status.succeeded_s),
        "duration_ms": round(status.duration_s * 1000),
        "development": _for_development(status.type),
        "message": "; ".join(filter(None, texts)) if message else "",
    }


def name_differences(differences: Mapping[str, Difference]) -> list[str]:
    """Name the providers and settings in which the node's file differs from the cluster, without their values."""
    return [f"{name} ({', '.join(difference.settings)})" for name, difference in differences.items()]


def _for_development(kind: str) -> bool:
    return kind in TYPES and TYPES[kind].development
