"""Every built-in plugin that calls out meets each kind of faulty peer, beside a healthy mount of the same type.

The timeouts are the real ones, so the cases of a group run concurrently. They share one process's outbound layer.
"""

import asyncio
import inspect
import math
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

import pytest
from support.core_node import CoreNode
from support.faulty_peers import FAULTS, HTTP_PREAMBLE, faulty_peer, faulty_udp_peer
from support.freeradius import freeradius
from support.integrations import CASES, Case, Mount, answer_http
from support.kdc import kerberos
from support.mysql import mysql_server
from support.nosql import mongodb_server, valkey_server
from support.postgres import postgres
from support.running import Running, configured, eventually, running_cluster
from support.slapd import slapd
from support.stub_http_server import stub_http_server

from holdfast.core.outbound import breaker, destinations, resources
from holdfast.core.pipeline import side_effects
from holdfast.engines.database.drivers import DRIVERS, USER_DRIVERS
from holdfast.engines.pki.acme import validation
from holdfast.engines.pki.acme.problems import Problem
from holdfast.proto.errors import HoldfastError, InvalidArgument, Overloaded, Unauthenticated, Unavailable
from holdfast.server.plugins import load

PLUGINS = {f"{plugin.kind}/{plugin.type}": plugin for plugin in load(())}

SELF_CONTAINED = {"auth/approle", "auth/userpass", "secret/ssh", "secret/totp", "secret/transform", "secret/transit"}
ACME = "secret/pki"
"""Its clients choose the hosts, so it has no destinations. Its case is `test_acme_validation_ends`."""

NETWORK_CODE = re.compile(
    r"calls_external|Threads|SideEffect|core\.outbound|http_client|http_json|import (socket|http)"
)

PREAMBLES = {
    "http": HTTP_PREAMBLE,
    "ldap": b"\x30\x84\x00\x01\x00\x00",
    "mongodb": b"",
    "mysql": b"\xff\xff\x00\x00",
    "postgresql": b"E\x00\x00\x07\x00",
    "redis": b"+",
}


def test_every_registered_plugin_and_database_driver_has_a_case() -> None:
    assert {case.plugin for case in CASES} == PLUGINS.keys() - SELF_CONTAINED - {ACME}
    modules = {driver[0] for driver in (*DRIVERS.values(), *USER_DRIVERS.values())}
    assert {case.server for case in CASES if case.plugin == "secret/database"} == modules


@pytest.mark.parametrize("name", sorted(SELF_CONTAINED))
def test_a_plugin_without_a_case_has_no_network_code(name: str) -> None:
    module = Path(inspect.getfile(type(PLUGINS[name].engine)))
    files = module.parent.rglob("*.py") if module.name == "engine.py" else [module]
    matches = {file.name for file in files if NETWORK_CODE.search(file.read_text())}
    assert matches <= {"hsm.py"}  # the HSM belongs to the node, not to a mount


@pytest.fixture
def stack(monkeypatch: pytest.MonkeyPatch) -> Iterator[ExitStack]:
    """With these limits, one call exhausts its mount's slots, and one failure opens a breaker for good."""
    monkeypatch.setattr(resources, "CALLS_PER_DESTINATION_MAX", 1)
    monkeypatch.setattr(side_effects, "CALLS_PER_DESTINATION_MAX", 1)
    monkeypatch.setattr(destinations, "SLOW_S", 0)
    monkeypatch.setattr(breaker, "FAILURES_TO_OPEN", 1)
    monkeypatch.setattr(breaker, "PROBE_INTERVAL_S", math.inf)
    monkeypatch.setattr(breaker, "MEMORY_S", math.inf)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with ExitStack() as opened:
        yield opened


def start_peer(case: Case, fault: str, stack: ExitStack) -> int:
    peer = faulty_udp_peer(fault) if case.server == "radius" else faulty_peer(fault, PREAMBLES[case.server])
    return stack.enter_context(peer)


async def enable(case: Case, port: int, servers: dict[str, Any]) -> Mount:
    plugin = PLUGINS[case.plugin]
    if plugin.kind == "auth":
        node = await CoreNode(methods=[plugin.engine]).bootstrap()
        await node.ask("update", "sys/auth/m", {"type": plugin.type})
        return Mount(node, "auth/m", port, servers)
    node = await CoreNode(engines=[plugin.engine]).bootstrap()
    await node.ask(
        "update", "sys/mounts/m", {"type": plugin.type, "options": {"version": "2"} if plugin.type == "kv" else {}}
    )
    return Mount(node, "m", port, servers)


async def wait_for_destination(mount: Mount, *, is_idle: bool) -> dict[str, Any]:
    """Wait until the mount has called its server and, with `is_idle`, until that call has ended."""
    async with asyncio.timeout(60):
        while True:
            rows = (await mount.node.ask("read", "sys/destinations"))["destinations"]
            if rows and not (is_idle and rows[0]["in_flight"]):
                (row,) = rows
                assert row["address"] == f"127.0.0.1:{mount.port}"
                return row
            await asyncio.sleep(0.02)


async def check_outage(case: Case, fault: str, mount: Mount) -> None:
    for is_open in (False, True):
        with pytest.raises((Unavailable, Unauthenticated, InvalidArgument)) as raised:
            await case.call(mount)
        row = await wait_for_destination(mount, is_idle=True)
        observed = row["state"], row["failures"], row["responses"], row["rejected"] > 0
        # A RADIUS server that does not respond may be waiting for a second factor.
        expected = ("failing", 1 + is_open, 0, False) if case.server == "radius" else ("open", 1, 0, is_open)
        assert observed == expected, (case.plugin, case.server, fault, raised.value)
        mount.node.time += 60


async def check_cases(cases: list[Case], servers: dict[str, Any], stack: ExitStack) -> None:
    for case in cases:  # the control, which also loads the libraries before any timeout runs
        await case.call(await enable(case, servers[case.server].port, servers))
    async with asyncio.TaskGroup() as outages:
        for case in cases:
            for fault in FAULTS:
                broken = await enable(case, start_peer(case, fault, stack), servers)
                outages.create_task(check_outage(case, fault, broken))
                await wait_for_destination(broken, is_idle=False)
            healthy = await enable(case, servers[case.server].port, servers)
            call = outages.create_task(case.call(healthy))
            while not call.done():
                assert not any(limit.waiting() for limit in resources.resources().limits), case.plugin
                await asyncio.wait([call], timeout=0.02)
            assert (await wait_for_destination(healthy, is_idle=True))["state"] == "healthy", case.plugin


@pytest.mark.slow
async def test_http_integrations(stack: ExitStack) -> None:
    servers = {"http": urlsplit(stack.enter_context(stub_http_server(answer_http)))}
    await check_cases([case for case in CASES if case.server == "http"], servers, stack)


@pytest.fixture
def servers(
    stack: ExitStack, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> dict[str, Any]:
    start = stack.enter_context
    servers = {
        "http": urlsplit(start(stub_http_server(answer_http))),
        "kdc": start(kerberos(tmp_path_factory.mktemp("kdc"))),
        "ldap": urlsplit(start(slapd(tmp_path_factory.mktemp("ldap"))).plain),
        "mongodb": start(mongodb_server()),
        "mysql": start(mysql_server("mariadb")),
        "postgresql": start(postgres()),
        "radius": SimpleNamespace(port=start(freeradius(tmp_path_factory.mktemp("radius")))),
        "redis": start(valkey_server()),
    }
    for name, value in servers["kdc"].environment.items():
        monkeypatch.setenv(name, value)
    servers["kdc"].kinit()
    return servers


@pytest.mark.slow
async def test_other_integrations(servers: dict[str, Any], stack: ExitStack) -> None:
    await check_cases([case for case in CASES if case.server != "http"], servers, stack)


class RealNode:
    """What a case uses of `CoreNode`, on a node process. It blocks, so each case needs its own thread."""

    def __init__(self, running: Running) -> None:
        self._running = running
        self.time = time.time()

    async def ask(self, operation: str, path: str, data: dict[str, Any] | None = None, **_: Any) -> Any:
        with self._running.client(timeout_s=30, max_retries=0) as client:
            if operation == "update":
                return client.logical.write(path, data)
            return client.logical.read(path) if operation == "read" else client.logical.delete(path)

    async def auth(self, path: str, data: dict[str, Any], **_: Any) -> None:
        assert (await self.ask("update", path, data)).auth


@pytest.mark.slow
@pytest.mark.exhaustive
def test_integrations_on_a_node_with_workers(servers: dict[str, Any], stack: ExitStack) -> None:
    running = stack.enter_context(running_cluster(1, configured(workers=2)))
    client = stack.enter_context(running.client())
    cases = [case for case in CASES if case.plugin != "secret/kv"]  # its case steps the periodic work itself

    def call(case: Case, port: int) -> None:
        kind, _, name = case.plugin.partition("/")
        path = f"auth/{name}-{port}" if kind == "auth" else f"{name}-{port}"
        client.logical.write(f"sys/{path}" if kind == "auth" else f"sys/mounts/{path}", {"type": name})
        asyncio.run(case.call(Mount(RealNode(running), path, port, servers)))

    def are_threads_free() -> bool:
        limits = client.logical.read("sys/capacity").data["limits"]
        return {limit["name"]: limit["in_use"] for limit in limits}["outbound_threads"] == 0

    outages = []
    with ThreadPoolExecutor(len(cases) * len(FAULTS)) as threads:
        for case in cases:
            outages += [threads.submit(call, case, start_peer(case, fault, stack)) for fault in FAULTS]
            call(case, servers[case.server].port)
    for outage in outages:
        assert isinstance(outage.exception(), HoldfastError)
        assert not isinstance(outage.exception(), Overloaded)
    assert len(client.logical.read("sys/destinations").data["destinations"]) >= len(outages)
    eventually(are_threads_free, "no peer holds a thread")


@pytest.mark.parametrize("fault", FAULTS)
async def test_acme_validation_ends(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(validation, "STEP_S", 1.5 if fault == "trickles" else 0.1)
    with faulty_peer(fault) as port:
        monkeypatch.setattr(validation, "HTTP_PORT", port)
        with pytest.raises(Problem):
            await validation.check(validation.Challenge("http-01", "127.0.0.1", "t", "a", allowed=["127.0.0.1/32"]))
