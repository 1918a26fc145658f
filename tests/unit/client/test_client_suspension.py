"""Retry windows and cache ages include the time that the machine was suspended."""

import pytest
from support.fakes.fake_server import TOKEN, AfterServing, FakeNode
from support.virtual.suspension import Suspension

from holdfast.client import AsyncClient, CachedKv, Client, ClientConfig, errors

NIGHT_S = 8 * 3600.0


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> Suspension:
    return Suspension(monkeypatch)


def config_for(nodes: list[FakeNode], timeout_s: float = 30.0) -> ClientConfig:
    addresses = [node.address for node in nodes]
    return ClientConfig(
        addresses=addresses, token=TOKEN, ca_file=nodes[0].ca_file, timeout_s=timeout_s, attempt_timeout_s=60
    )


def test_write_is_not_retried_after_suspension(nodes: list[FakeNode], machine: Suspension) -> None:
    nodes[0].faults.append(AfterServing("?"))
    with (
        Client(config_for(nodes, timeout_s=86_400), sleep=lambda _: machine.last(NIGHT_S)) as client,
        pytest.raises(errors.OutcomeUnknown),
    ):
        client.kv.put("a", {"n": 1})
    assert nodes[0].cluster.methods() == ["Put"]


async def test_async_write_is_not_retried_after_suspension(nodes: list[FakeNode], machine: Suspension) -> None:
    async def suspended(_seconds: float) -> None:
        machine.last(NIGHT_S)

    nodes[0].faults.append(AfterServing("?"))
    async with AsyncClient(config_for(nodes, timeout_s=86_400), sleep=suspended) as client:
        with pytest.raises(errors.OutcomeUnknown):
            await client.kv.put("a", {"n": 1})
    assert nodes[0].cluster.methods() == ["Put"]


def test_suspension_during_attempt_aborts_write(nodes: list[FakeNode], machine: Suspension) -> None:
    def suspended() -> None:
        machine.last(NIGHT_S)
        nodes[0].stop()

    with Client(config_for(nodes)) as client:
        client.kv.put("a", {"n": 1})
        nodes[0].faults.append(suspended)
        with pytest.raises(errors.OutcomeUnknown):
            client.kv.put("a", {"n": 2})
    assert [call.node for call in nodes[0].cluster.calls] == ["node-1", "node-1"]


def test_cache_entry_is_refetched_after_suspension(nodes: list[FakeNode], machine: Suspension) -> None:
    with Client(config_for(nodes)) as client:
        client.kv.put("a", {"n": 1})
        cache = CachedKv(client, max_age_s=60)
        cache.get("a")
        client.kv.put("a", {"n": 2})
        machine.last(NIGHT_S)
        assert cache.get("a").data == {"n": 2}
