"""A destination that hangs does not hold up the other destinations of its mount."""

import asyncio
import threading
from collections.abc import Sequence

import pytest
from support.node.core_node import CoreNode
from support.node.engines import database_node, rotation_node
from support.samples.database import FakeDriver

from holdfast.core.outbound import resources, slow_steps
from holdfast.core.outbound.caller import in_lane
from holdfast.core.outbound.threads import RequestThreads
from holdfast.core.pipeline import side_effects
from holdfast.core.plugin.helpers import destination_turns
from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.database.driver import Target
from holdfast.engines.database.drivers import Connections
from holdfast.engines.kv.rotation import runner
from holdfast.proto.errors import Unavailable


class Servers(FakeDriver):
    """Records the calls. One to a URL with "hung" times out, on a clock that only such calls advance."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: list[str] = []
        self.released = asyncio.Event()
        self.released.set()

    def monotonic(self) -> float:
        return 7.0 * sum("hung" in url for url in self.calls)

    def call(self, url: str) -> None:
        self.calls.append(url.rpartition("/")[2])
        if "hung" in url:
            raise Unavailable("timed out")

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        try:
            self.call(target.url)
        except Unavailable:
            await self.released.wait()
            raise


@pytest.fixture
def servers(monkeypatch: pytest.MonkeyPatch) -> Servers:
    servers = Servers()
    monkeypatch.setattr(slow_steps, "time", servers)
    monkeypatch.setattr(destination_turns, "time", servers)
    return servers


async def create_static_roles(servers: Servers, connections: list[str]) -> CoreNode:
    """Create a role for each entry. They are due in this order."""
    config = {"plugin_name": "fake", "allowed_roles": "*", "verify_connection": False}
    configs = {name: {**config, "connection_url": f"fake://{name}"} for name in connections}
    node = await database_node(Connections({"fake": servers}), **configs)
    for number, name in enumerate(connections):
        role = {"db_name": name, "username": f"u{number}", "rotation_period": 3600 + 10 * number}
        await node.ask("update", f"database/static-roles/r{number}", {**role, "skip_import_rotation": True})
    return node


async def test_scheduled_rotations_of_slow_connections_come_last_and_take_turns(servers: Servers) -> None:
    node = await create_static_roles(servers, ["hung-a"] * 3 + ["hung-b"] * 3 + ["healthy"] * 2)
    await node.jobs.run_periodic(4000)
    assert sorted(servers.calls[:4]) == ["healthy", "healthy", "hung-a", "hung-b"]
    assert len(servers.calls) == 8
    assert servers.calls[4] != servers.calls[5]


async def test_a_slow_rotator_comes_last(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "_call_http_rotator", lambda rotator, *_: servers.call(rotator.url))
    node = await rotation_node()
    for number, name in enumerate(["hung"] * 3 + ["healthy"]):
        await node.ask("update", f"secret/rotators/{name}", {"type": "http", "url": f"http://127.0.0.1:1/{name}"})
        await node.ask("update", f"secret/data/s{number}", {"data": {"password": "a"}})
        await node.ask("update", f"secret/rotation/s{number}", {"rotator": name})
        node.jobs.advance(10)
    await node.jobs.run_periodic()
    assert servers.calls == ["hung", *["healthy"] * 4, "hung", "hung"]


@pytest.mark.parametrize("path", ["rotate-role/r{number}", "reset/{name}"])
async def test_a_request_does_not_wait_for_another_connection(
    servers: Servers, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(side_effects, "CALLS_PER_DESTINATION_MAX", 1)
    node = await create_static_roles(servers, ["hung", "healthy"])
    servers.released.clear()
    hung = asyncio.create_task(node.ask("update", "database/" + path.format(number=0, name="hung")))
    while not servers.calls and not hung.done():
        await asyncio.wait([hung], timeout=0.01)
    await node.ask("update", "database/" + path.format(number=1, name="healthy"))
    assert not hung.done()
    servers.released.set()
    await asyncio.gather(hung, return_exceptions=True)


async def test_a_login_keeps_the_lane_that_its_method_chose(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resources, "CALLS_PER_DESTINATION_MAX", 1)
    together = threading.Barrier(2)

    async def call(lane: str) -> None:
        with in_lane(lane):
            await RequestThreads("uuid").run(together.wait, 20)

    await asyncio.gather(call("east"), call("west"))
