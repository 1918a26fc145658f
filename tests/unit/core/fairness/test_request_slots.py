"""Requests share a node's slots, and `sys/capacity` names their tenants."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode

from holdfast.core.fairness.limit import LimitState
from holdfast.core.fairness.queue import NODE, Tenant
from holdfast.core.pipeline.call import Limits
from holdfast.core.pipeline.slots import WAITING_DATA_BYTES_MAX
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.proto.errors import Overloaded, PermissionDenied
from holdfast.server.sys.capacity import capacity_mount

SLOTS, SHARE, WAITERS = 40, 30, 10


class HangingEngine:
    type = "hanging"
    help = "Responds once it is released."

    def __init__(self) -> None:
        self.released = asyncio.Event()
        self.started = 0

    def paths(self) -> Sequence[PathSpec]:
        return (PathSpec("wait", {Operation.READ: OperationSpec(self._wait, "Wait.")}, self.help),)

    async def _wait(self, ctx: HandlerContext, view: StorageView) -> Response:
        self.started += 1
        await self.released.wait()
        return Response(data={})


class BusyNode(CoreNode):
    def __init__(self) -> None:
        self.engine = HangingEngine()
        self.pending: list[asyncio.Task[Any]] = []
        limits = Limits(unshared_max=0, slots=SLOTS, slot_waiters_max=WAITERS)
        super().__init__(engines=[self.engine], limits=limits, system=[capacity_mount("a", self._states)])

    async def _states(self) -> list[LimitState]:
        message = msgspec.msgpack.encode(self.limit_registry.states())  # as a worker sends them
        return msgspec.convert(msgspec.msgpack.decode(message), list[LimitState])

    async def flood(self, count: int, **options: Any) -> None:
        self.pending += [asyncio.create_task(self.ask("read", "team/slow/wait", **options)) for _ in range(count)]
        for _ in range(100):
            await asyncio.sleep(0)

    async def finish(self) -> list[Any]:
        self.engine.released.set()
        return await asyncio.gather(*self.pending, return_exceptions=True)


@contextlib.asynccontextmanager
async def busy_node() -> AsyncIterator[BusyNode]:
    node = await BusyNode().bootstrap()
    for name in ("team", "other"):
        await node.ask("update", f"sys/namespaces/{name}")
    await node.ask("update", "team/sys/mounts/slow", {"type": "hanging"})
    yield node
    await node.finish()
    assert not any(state.in_use or state.waiting for state in node.limit_registry.states())


@pytest.mark.parametrize("forwarded_by", ["", "follower"])
async def test_only_the_excess_of_a_noisy_tenant_is_rejected(forwarded_by: str) -> None:
    async with busy_node() as node:
        await node.flood(100, forwarded_by=forwarded_by)
        assert node.engine.started == SHARE
        await node.ask("update", "secret/data/a", {"data": {"a": 1}}, forwarded_by=forwarded_by)
        assert await node.ask("read", "team/sys/mounts")
        [response] = await node.core.read_all([node.request("read", "secret/data/a")])
        assert isinstance(response, Response)
        outcomes = await node.finish()
        assert outcomes.count({}) == SHARE + WAITERS
        assert {type(outcome) for outcome in outcomes} == {dict, Overloaded}


async def test_another_client_of_the_same_mount_starts_without_waiting() -> None:
    async with busy_node() as node:
        token = await node.token_by("auth/token/create", {"policies": ["root"]})
        await node.flood(100)
        await node.flood(1, token=token)
        assert node.engine.started == SHARE + 1


async def test_waiting_request_whose_client_left_never_starts() -> None:
    async with busy_node() as node:
        await node.flood(SHARE)
        await node.flood(1)
        node.pending[-1].cancel()
        await node.finish()
        assert node.engine.started == SHARE


async def test_request_is_rejected_at_its_deadline_and_a_large_one_does_not_wait() -> None:
    async with busy_node() as node:
        await node.flood(SHARE)
        with pytest.raises(Overloaded):
            await node.ask("read", "team/slow/wait", timeout_s=0.01)
        await node.flood(1, data={"a": "x" * WAITING_DATA_BYTES_MAX})
        assert isinstance(node.pending[-1].exception(), Overloaded)


async def test_invented_names_get_no_share_of_their_own() -> None:
    async with busy_node() as node:
        tenant = node.core.inspector.tenant
        assert await tenant("invented", "secret/a") == await tenant("", "invented/a") == await tenant("", "//") == NODE
        assert await tenant("team", "slow/a", "hfs.invented") == Tenant("team/", "slow/")


async def test_report_is_confined_to_the_namespace() -> None:
    async with busy_node() as node:
        accessor = (await node.ask("read", "auth/token/lookup-self"))["accessor"]
        await node.flood(SHARE + WAITERS + 1)
        heaviest = {"limit": "requests", "mount": "slow/", "in_use": SHARE, "waiting": WAITERS, "rejected": 1}
        root, team, other = [
            await node.ask("read", f"{namespace}sys/capacity") for namespace in ("", "team/", "other/")
        ]
        assert root["consumers"][0] == {**heaviest, "namespace": "team/", "client": f"accessor:{accessor}"}
        assert {limit["name"]: limit["reached"] for limit in root["limits"]}["requests"] == 1
        assert team["consumers"][0] == {**heaviest, "namespace": "", "client": ""}, (
            "the client is of a parent namespace"
        )
        assert [consumer["mount"] for consumer in other["consumers"]] == ["sys/capacity/"]
        assert team["limits"] == other["limits"] == []


async def test_report_needs_sudo() -> None:
    async with busy_node() as node:
        await node.ask("update", "sys/policies/acl/p", {"policy": 'path "sys/capacity" { capabilities = ["read"] }'})
        with pytest.raises(PermissionDenied):
            await node.ask("read", "sys/capacity", token=await node.token_by("auth/token/create", {"policies": ["p"]}))
