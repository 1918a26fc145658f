"""A client with the addresses of two clusters follows a promotion, and stays away from drills."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import pytest
from support.fakes.fake_server import TOKEN, FakeNode

from holdfast.client import AsyncClient, Client, ClientConfig, errors
from holdfast.client.calls import logical
from holdfast.client.session import ClientState
from holdfast.client.sites.selection import CHECK_EVERY_S, SiteSelection
from holdfast.proto.v1.sys_pb2 import HealthResponse

Ask = Callable[..., int]


def primary(epochs: str, *, is_alone: bool = False, **fields: Any) -> HealthResponse:
    """Each letter is an epoch's ID."""
    details = HealthResponse.Primary(epochs=list(epochs), may_be_replaced=is_alone)
    return HealthResponse(primary=details, replication_dr_mode="primary", **fields)


def config_for(nodes: list[FakeNode]) -> ClientConfig:
    addresses = [node.address for node in nodes[:2]]
    return ClientConfig(
        addresses=addresses, token=TOKEN, ca_file=nodes[0].ca_file, attempt_timeout_s=60, timeout_s=120, max_retries=0
    )


@pytest.fixture(params=[Client, AsyncClient])
def ask(request: pytest.FixtureRequest, nodes: list[FakeNode]) -> Iterator[Ask]:
    """Advances the client's clock, sends a call, and returns the index of the node that served it."""
    now = [0.0]
    client = request.param(config_for(nodes), clock=lambda: now[0])
    with asyncio.Runner() as runner:

        def finish(result: Any) -> None:
            if asyncio.iscoroutine(result):
                runner.run(result)

        def ask(after_s: float = CHECK_EVERY_S) -> int:
            now[0] += after_s
            finish(client.kv.put("a", {"n": 1}))
            return [node.name for node in nodes].index(nodes[0].cluster.calls[-1].node)

        yield ask
        finish(client.close())


def test_client_moves_only_to_a_successor(nodes: list[FakeNode], ask: Ask) -> None:
    nodes[0].site = primary("ab", is_alone=True)
    for name, nodes[1].site in {
        "an earlier release": HealthResponse(),
        "the same epoch": primary("ab"),
        "an older epoch": primary("a"),
        "another replication set": primary("xyz"),
        "an independent promotion": primary("axy"),
        "a drill": primary("abc", drill=True),
        "sealed": primary("abc", state="STATE_SEALED"),
        "a performance secondary": primary("abc", replication_performance_mode="secondary"),
    }.items():
        assert ask() == 0, name
    nodes[1].site = primary("abcd")
    assert ask() == 1


def test_old_primary_is_used_only_once_its_successor_is_gone(nodes: list[FakeNode], ask: Ask) -> None:
    nodes[0].site = primary("a", is_alone=True)
    nodes[1].site = primary("ab")
    assert ask() == 1
    nodes[1].faults.append(errors.Unavailable("an election"))
    with pytest.raises(errors.Unavailable, match="was replaced"):
        ask()
    nodes[1].sealed = True
    assert ask() == 0


def test_client_does_not_fail_over_to_a_drill(nodes: list[FakeNode], ask: Ask) -> None:
    nodes[0].site = primary("a")
    nodes[1].site = primary("ab", drill=True)
    assert ask() == 0
    nodes[0].stop()
    with pytest.raises(errors.HoldfastError, match="is in a drill"):
        ask()


def test_client_with_only_a_drill_uses_it(nodes: list[FakeNode], ask: Ask) -> None:
    nodes[0].site = primary("ab", drill=True)
    nodes[1].stop()
    assert ask() == 0


@pytest.mark.parametrize(("site", "probes"), [(primary("a"), 3), (HealthResponse(), 1)], ids=["primary", "alone"])
def test_healthy_site_is_probed_rarely(nodes: list[FakeNode], ask: Ask, site: HealthResponse, probes: int) -> None:
    nodes[0].site = site
    for _ in range(6):
        ask(CHECK_EVERY_S / 2)
    assert (nodes[0].probes, nodes[1].probes) == (probes, 0)


def test_unanswered_probe_takes_the_place_of_the_attempt(nodes: list[FakeNode]) -> None:
    resumed = threading.Event()
    nodes[0]._Health = lambda *_: resumed.wait() and HealthResponse()
    nodes[1].sealed = True
    try:
        with Client(replace(config_for(nodes), attempt_timeout_s=0.2)) as client, pytest.raises(errors.HoldfastError):
            client.kv.get("a")
    finally:
        resumed.set()
    assert nodes[0].name not in [call.node for call in nodes[0].cluster.calls]


def test_read_is_not_hedged_to_a_drill(nodes: list[FakeNode]) -> None:
    nodes[0].site = primary("a")
    nodes[1].site = primary("ab", drill=True)
    hedged = threading.Event()

    async def read() -> None:
        async with AsyncClient(config_for(nodes)) as client:
            await client.kv.put("a", {"n": 1})
            send_hedge = client._send_hedge

            async def send_and_resume(*arguments: Any) -> Any:
                try:
                    return await send_hedge(*arguments)
                finally:
                    hedged.set()

            client._send_hedge = send_and_resume
            client._state.hedging.wait_s = lambda _method: 0.0
            client._state.hedging.begin = lambda: True
            nodes[0].faults.append(lambda: hedged.wait(60) and None)
            await client.kv.get("a")

    asyncio.run(read())
    assert hedged.is_set()
    assert {call.node for call in nodes[0].cluster.calls} == {nodes[0].name}


@pytest.mark.parametrize(("path", "moves"), [("sys/replication/dr/primary/demote", False), ("auth/token/revoke", True)])
def test_operator_calls_stay_at_the_addressed_cluster(path: str, moves: bool) -> None:
    selection = SiteSelection(ClientState(ClientConfig(addresses=["a:1", "b:1"])), lambda: 0.0)
    assert selection.needs_check(logical.write(path, {}), "a:1") is moves
