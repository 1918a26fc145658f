"""Hedged reads: the first response wins, and the hedging rate is limited."""

import asyncio
import threading

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.fakes.fake_server import TOKEN, FakeNode

from holdfast.client import AsyncClient, ClientConfig, errors
from holdfast.client.calls import kv
from holdfast.client.session import SHARE_MAX, WAIT_S_MIN, ClientState, Hedging

GET = "/holdfast.v1.KvService/Get"


def config_for(nodes: list[FakeNode], **settings) -> ClientConfig:
    addresses = [node.address for node in nodes]
    return ClientConfig(
        addresses=addresses, token=TOKEN, ca_file=nodes[0].ca_file, attempt_timeout_s=60, timeout_s=60, **settings
    )


def impatient(client: AsyncClient) -> None:
    """Make the client's hedge delay minimal, as after very fast reads."""
    for method in (GET, "/holdfast.v1.KvService/Put"):
        for _ in range(32):
            client._state.hedging.answered(method, 0.001)
    client._state.hedging._allowance = 5.0


async def calls_arrived(nodes: list[FakeNode], count: int) -> None:
    while len(nodes[0].cluster.calls) < count:  # noqa: ASYNC110  it is counted in another thread
        await asyncio.sleep(0.001)


def test_hedge_delay_follows_recent_latency() -> None:
    hedging = Hedging()
    assert hedging.wait_s(GET) is None
    for number in range(32):
        hedging.wait_s(GET)
        hedging.answered(GET, 0.002 if number < 30 else 1.0)
    assert hedging.wait_s(GET) == 1.0
    for _ in range(128):
        hedging.answered(GET, 0.002)
    assert hedging.wait_s(GET) == 0.002
    for _ in range(128):
        hedging.answered(GET, 1e-6)
    assert hedging.wait_s(GET) == WAIT_S_MIN
    assert hedging.wait_s("another") is None


@given(st.lists(st.booleans(), max_size=2000))
def test_at_most_one_read_in_twenty_is_hedged(late: list[bool]) -> None:
    hedging = Hedging()
    for _ in range(32):
        hedging.answered(GET, 0.001)
    asked_twice = 0
    for read, is_late in enumerate(late, 1):
        if hedging.wait_s(GET) is not None and is_late:
            asked_twice += hedging.begin()
        assert asked_twice <= read * SHARE_MAX + 1e-6


async def test_hedged_read_uses_second_node_when_first_hangs(nodes: list[FakeNode]) -> None:
    silence = threading.Event()
    async with AsyncClient(config_for(nodes)) as client:
        await client.kv.put("a", {"n": 1})
        impatient(client)
        nodes[0].faults.append(silence.wait)
        try:
            assert (await client.kv.get("a")).data == {"n": 1}
        finally:
            silence.set()
        # The first node may not have seen a cancelled request.
        assert [call.node for call in nodes[0].cluster.calls if call.node != "node-1"] == ["node-2"]


def test_node_overtaken_twice_loses_preference() -> None:
    state = ClientState(ClientConfig(addresses=["a:1", "b:1", "c:1"]))

    def first() -> str:
        return state.begin(kv.get("secret", "x", 0, stale=False), 0.0).attempt(0.0).address

    state.overtaken("b:1")
    assert first() == "a:1"
    state.remember("a:1")
    state.overtaken("b:1")
    assert first() == "a:1"
    state.overtaken("b:1")
    assert first() == "b:1"


@pytest.mark.parametrize("what", ["a write", "a read where that is switched off", "a read with a code"])
async def test_only_reads_are_hedged(nodes: list[FakeNode], what: str) -> None:
    late = threading.Event()
    off, mfa = what == "a read where that is switched off", "phone:123456" if what == "a read with a code" else ""
    async with AsyncClient(config_for(nodes, hedged_reads=not off, mfa=mfa)) as client:
        await client.kv.put("a", {"n": 1})
        impatient(client)
        nodes[0].faults.append(late.wait)
        asked = asyncio.create_task(client.kv.put("a", {"n": 2}) if what == "a write" else client.kv.get("a"))
        await calls_arrived(nodes, 2)
        for _ in range(50):
            await asyncio.sleep(0.001)  # long enough for a hedged request
        late.set()
        await asked
        assert len(nodes[0].cluster.calls) == 2


async def test_hedged_read_uses_second_response_if_first_node_fails_late(nodes: list[FakeNode]) -> None:
    second_is_asked, first_has_failed = threading.Event(), threading.Event()

    def fail() -> None:
        second_is_asked.wait()
        first_has_failed.set()
        raise RuntimeError

    def answer() -> None:
        second_is_asked.set()
        first_has_failed.wait()

    async with AsyncClient(config_for(nodes)) as client:
        await client.kv.put("a", {"n": 1})
        impatient(client)
        nodes[0].faults.append(fail)
        nodes[1].faults.append(answer)
        assert (await client.kv.get("a")).data == {"n": 1}
        assert len(nodes[0].cluster.calls) == 3


async def test_cancelled_hedged_read_cancels_both_calls(nodes: list[FakeNode]) -> None:
    silence = threading.Event()
    async with AsyncClient(config_for(nodes)) as client:
        await client.kv.put("a", {"n": 1})
        impatient(client)
        for node in nodes[:2]:
            node.faults.append(silence.wait)
        asked = asyncio.create_task(client.kv.get("a"))
        await calls_arrived(nodes, 3)
        asked.cancel()
        with pytest.raises(asyncio.CancelledError):
            await asked
        silence.set()
        with pytest.raises(errors.NotFound):
            await client.kv.get("b")
