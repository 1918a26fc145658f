"""The seal provider service with a real core and seal: authorization, forwarding and status."""

import asyncio
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from support.node.front_end import CallFailed, FrontEndNode, serving_nodes
from support.node.providers import Vaults, entries

from holdfast.cluster.raft.consensus import Member
from holdfast.cluster.seal.providers.contract import Health, ProviderError
from holdfast.gateways.grpc.seal_provider_service import SealProviderService
from holdfast.proto.v1 import seal_provider_pb2 as pb
from holdfast.proto.v1 import sys_pb2
from holdfast.server.seal.metrics import SealProviderCollector

RECIPIENT = "age1" + "q" * 58


def service_of(node: FrontEndNode, vaults: Vaults) -> SealProviderService:
    node.sealing.wraps._credentials, node.sealing.wraps._calls = entries("a", "b").get, vaults
    return node.seal_providers


def adding(name: str = "a", **changes: object) -> pb.AddSealProviderRequest:
    given = {"name": name, "type": "age", "priority": 1, "parameters": {"recipient": RECIPIENT}, **changes}
    return pb.AddSealProviderRequest(**given)  # type: ignore[arg-type]


@asynccontextmanager
async def two_with_vaults() -> AsyncIterator[tuple[FrontEndNode, FrontEndNode, Vaults]]:
    async with asyncio.timeout(60), serving_nodes() as (leader, follower):
        yield leader, follower, Vaults()


async def refused(call: Awaitable[object]) -> str:
    with pytest.raises(CallFailed) as caught:
        await call
    return str(caught.value.reason)


async def test_follower_forwards_provider_changes_and_shows_member_status() -> None:
    async with two_with_vaults() as (leader, follower, vaults):
        service_of(leader, vaults)
        service = service_of(follower, vaults)
        added = (await follower.call(service.AddSealProvider, adding())).provider
        assert (added.name, added.enrolled_by, added.development) == ("a", "node-1", True)
        assert dict(added.parameters) == {"recipient": RECIPIENT}
        vaults["a"].failing = ProviderError(Health.UNREACHABLE, "10.0.0.9 does not answer")
        tested = await follower.call(service.TestSealProvider, pb.TestSealProviderRequest(name="a"))
        assert (tested.node_id, tested.provider.health) == ("node-2", "unreachable")
        assert tested.provider.message == "10.0.0.9 does not answer"
        for consensus in (leader.consensus, follower.consensus):
            names = ("node-1", "node-2", "node-3")
            consensus.members = {name: Member(node_id=name, cluster_address="", api_address="") for name in names}
        follower.port.down.add("node-3")
        listed = await follower.call(service.ListSealProviders, pb.ListSealProvidersRequest())
        assert [provider.name for provider in listed.providers] == ["a"]
        assert [member.node_id for member in listed.members] == ["node-1", "node-2", "node-3"]
        assert [bool(member.error) for member in listed.members] == [False, False, True]
        assert listed.members[1].providers[0].message == "10.0.0.9 does not answer"

        status = await follower.call(follower.sys.SealStatus, sys_pb2.SealStatusRequest())
        (shown,) = status.seal_providers
        assert (shown.name, shown.health, shown.message) == ("a", "unreachable", ""), "a stranger is not told where"
        registry = CollectorRegistry()
        registry.register(SealProviderCollector(lambda: follower.sealing.providers.statuses))
        text = generate_latest(registry).decode()
        assert 'holdfast_seal_provider_healthy{name="a",type="age"} 0.0' in text
        assert "last_success_timestamp_seconds{" not in text
        assert "10.0.0.9" not in text

        await follower.call(service.RemoveSealProvider, pb.RemoveSealProviderRequest(name="a"))
        assert not (await follower.call(service.ListSealProviders, pb.ListSealProvidersRequest())).providers


async def test_provider_operations_require_token() -> None:
    async with two_with_vaults() as (leader, follower, vaults):
        service_of(leader, vaults)
        for node in (leader, follower):
            service = service_of(node, vaults)
            for method, message in (
                (service.AddSealProvider, adding()),
                (service.RemoveSealProvider, pb.RemoveSealProviderRequest(name="a")),
                (service.ListSealProviders, pb.ListSealProvidersRequest()),
                (service.TestSealProvider, pb.TestSealProviderRequest(name="a")),
            ):
                assert await refused(node.call(method, message, token="hf.wrong")) == "UNAUTHENTICATED"
        assert not vaults.vaults


async def test_invalid_provider_is_rejected_by_field() -> None:
    async with two_with_vaults() as (leader, _follower, vaults):
        service = service_of(leader, vaults)
        for message in (
            adding(""),
            adding("x" * 65),
            adding("a/b"),
            adding("shamir"),
            adding(type="gcp"),
            adding(priority=0),
            adding(parameters={str(n): "x" for n in range(17)}),
        ):
            assert await refused(leader.call(service.AddSealProvider, message)) == "INVALID_ARGUMENT"
        remove, test = pb.RemoveSealProviderRequest, pb.TestSealProviderRequest
        assert await refused(leader.call(service.RemoveSealProvider, remove(name="shamir"))) == "INVALID_ARGUMENT"
        assert await refused(leader.call(service.RemoveSealProvider, remove(name="c"))) == "NOT_FOUND"
        assert await refused(leader.call(service.TestSealProvider, test(name="c"))) == "NOT_FOUND"
        vaults["a"].failing = ProviderError(Health.REJECTED, "no")
        assert await refused(leader.call(service.AddSealProvider, adding())) == "FAILED_PRECONDITION"
