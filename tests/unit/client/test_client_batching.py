"""Concurrent reads are batched transparently."""

import asyncio
from collections import Counter

import pytest
from support.fakes.fake_server import TOKEN, FakeNode

from holdfast.client import AsyncClient, ClientConfig, errors


def config_for(node: FakeNode) -> ClientConfig:
    return ClientConfig(addresses=node.address, token=TOKEN, ca_file=node.ca_file)


async def test_reads_in_one_loop_iteration_are_batched_and_single_read_is_get(node: FakeNode) -> None:
    async with AsyncClient(config_for(node)) as client:
        for number in range(3):
            await client.kv.put(f"s{number}", {"n": number})
        node.cluster.calls.clear()
        found = await asyncio.gather(*(client.kv.get(f"s{number}") for number in range(3)))
        assert [secret.data for secret in found] == [{"n": 0}, {"n": 1}, {"n": 2}]
        await client.kv.get("s1")
        assert node.cluster.methods() == ["BatchGet", "Get"]


async def test_each_read_gets_its_own_error(node: FakeNode) -> None:
    async with AsyncClient(config_for(node)) as client:
        await client.kv.put("there", {"n": 1})
        found = await asyncio.gather(
            client.kv.get("there"),
            client.kv.get("absent"),
            client.kv.get("there", version=9),
            return_exceptions=True,
        )
        assert [type(result).__name__ for result in found] == ["KvSecret", "NotFound", "NotFound"]
        client.token = "another"
        found = await asyncio.gather(client.kv.get("there"), client.kv.get("there"), return_exceptions=True)
        assert {type(result) for result in found} == {errors.Unauthenticated}


async def test_retryable_batched_read_is_retried_alone(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    serve, refused = FakeNode._Get, Counter[str]()

    def refusing(self, request, metadata):
        refused[request.path] += 1
        if request.path == "busy" and refused["busy"] < 3:
            raise errors.Overloaded("later", retry_after_ms=1)
        return serve(self, request, metadata)

    monkeypatch.setattr(FakeNode, "_Get", refusing)
    async with AsyncClient(config_for(node)) as client:
        await client.kv.put("busy", {"n": 1})
        await client.kv.put("free", {"n": 2})
        found = await asyncio.gather(client.kv.get("busy"), client.kv.get("free"))
        assert [secret.data for secret in found] == [{"n": 1}, {"n": 2}]


async def test_stale_and_linearizable_reads_do_not_mix(node: FakeNode) -> None:
    async with AsyncClient(config_for(node)) as client:
        await client.kv.put("a", {"n": 1})
        node.cluster.calls.clear()
        await asyncio.gather(*(client.kv.get("a", stale=bool(number % 2)) for number in range(6)))
        stale = [call.metadata.get("x-holdfast-consistency", "") for call in node.cluster.calls]
        assert sorted(stale) == ["", "stale"]


async def test_oversized_batch_is_split(node: FakeNode) -> None:
    async with AsyncClient(config_for(node)) as client:
        await client.kv.put("a", {"n": 1})
        node.cluster.calls.clear()
        await asyncio.gather(*(client.kv.get("a") for _ in range(201)))
        assert Counter(node.cluster.methods()) == {"BatchGet": 2, "Get": 1}


@pytest.mark.parametrize("whose", [0, 1])
async def test_cancelled_read_does_not_cancel_batch(node: FakeNode, whose: int) -> None:
    async with AsyncClient(config_for(node)) as client:
        await client.kv.put("a", {"n": 1})
        for turns in range(4):  # before it is sent, and after
            reads = [asyncio.create_task(client.kv.get("a")) for _ in range(3)]
            for _ in range(turns):
                await asyncio.sleep(0)
            reads[whose].cancel()
            found = await asyncio.gather(*reads, return_exceptions=True)
            assert isinstance(found.pop(whose), asyncio.CancelledError)
            assert [secret.data for secret in found] == [{"n": 1}] * 2
