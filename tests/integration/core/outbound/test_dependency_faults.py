"""Every built-in plugin that calls out meets each kind of faulty peer, beside a healthy mount of the same type.
Every fallback meets a server that returns errors, a sibling that hangs, and a client that gives up.

The timeouts are the real ones, so the cases of a group run concurrently. They share one process's outbound layer.
"""

import asyncio
import inspect
import math
import re
import time
from collections.abc import Awaitable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

import pytest
from structlog.testing import capture_logs
from support.fakes.stub_http_server import stub_http_server
from support.inputs.client_certificates import Authority
from support.network.fallback_cases import FALLBACK_CASES, OWN, SIBLING, FallbackCase, Provider, running_provider
from support.network.faulty_peers import FAULTS, HTTP_PREAMBLE, failing_ldap_peer, faulty_peer, faulty_udp_peer
from support.network.integrations import CASES, SELF_CONTAINED, Case, Mount, answer_http, directory
from support.node.attention import attention_items, attention_paths
from support.node.core_node import CoreNode
from support.processes.running import Running, configured, eventually, running_cluster
from support.servers.freeradius import freeradius
from support.servers.kdc import kerberos
from support.servers.mysql import mysql_server
from support.servers.nosql import mongodb_server, valkey_server
from support.servers.postgres import postgres
from support.servers.slapd import PASSWORDS, slapd

from holdfast import auth
from holdfast.auth.cert.crls import FETCH_S
from holdfast.common.database_drivers import DRIVERS
from holdfast.core.outbound import breaker, destinations, resources
from holdfast.core.pipeline import side_effects
from holdfast.engines.pki.acme import validation
from holdfast.engines.pki.acme.problems import Problem
from holdfast.proto.errors import (
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NotAttempted,
    Overloaded,
    Rejected,
    Unauthenticated,
    Unavailable,
    Unreachable,
)
from holdfast.server.plugins import load

PLUGINS = {f"{plugin.kind}/{plugin.type}": plugin for plugin in load(())}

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
    modules = {driver.module for driver in DRIVERS.values()}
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


async def enable(case: Case | FallbackCase, port: int, servers: dict[str, Any]) -> Mount:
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
        assert not isinstance(raised.value, Rejected | NotAttempted), (case.plugin, case.server, fault)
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


each_http_case = pytest.mark.parametrize("case", [c for c in CASES if c.server == "http"], ids=lambda case: case.plugin)
each_fallback = pytest.mark.parametrize("case", FALLBACK_CASES, ids=lambda case: case.prepare.__name__.lstrip("_"))


@pytest.fixture
def provider(stack: ExitStack) -> Provider:
    return stack.enter_context(running_provider())


@each_http_case
async def test_error_status_selects_the_type_and_opens_no_breaker(case: Case, provider: Provider) -> None:
    mount = await enable(case, provider.port, {})
    for status in (403, 503):
        provider.error = status, b"<html><body>no</body></html>"
        with pytest.raises(HoldfastError) as raised:
            await case.call(mount)
        if case.plugin != "secret/kv":  # a rotation stores only the message
            assert type(raised.value) is not Unavailable
            assert isinstance(raised.value, Unreachable) == (status == 503)
        assert (await wait_for_destination(mount, is_idle=True))["state"] == "healthy"
        mount.node.time += 60


@each_http_case
async def test_impatient_client_does_not_fail_the_next_request(case: Case, provider: Provider) -> None:
    mount = await enable(case, provider.port, {})
    await provider.abandon(case.call(mount))
    provider.released.set()
    mount.node.time += 1
    await case.call(mount)
    assert (await wait_for_destination(mount, is_idle=True))["failures"] == 0


def auth_files_with(pattern: str) -> set[str]:
    root = Path(inspect.getfile(auth)).parent
    return {str(file.relative_to(root)) for file in root.rglob("*.py") if re.search(pattern, file.read_text())}


def test_every_fallback_has_a_case() -> None:
    with_own_test = {"common/ldap_renewal.py", "cert/crls.py", "gcp/existence.py", "github.py", "jwt/userinfo.py"}
    with_own_test.add("kubernetes.py")  # any error starts its fallback
    assert auth_files_with(r"\bFallback\(") == {case.source for case in FALLBACK_CASES} | with_own_test


def test_auth_methods_neither_raise_nor_ignore_a_plain_unavailable() -> None:
    assert not auth_files_with(r"\bUnavailable\(|suppress\(.*Unavailable|except .*Unavailable[\w, )]*:(?<! as error:)")


async def is_allowed(request: Awaitable[Any]) -> bool:
    try:
        await request
    except Unauthenticated, FailedPrecondition, Rejected:
        return False
    return True


async def list_fallbacks(mount: Mount) -> list[dict[str, str]]:
    """Omit the lookup that a `gcp` mount without credentials skips, with or without an outage."""
    items = [item for item in await attention_items(mount.node) if item["reason"] == "fallback"]
    return [item for item in items if "write credentials" not in item["last_error"]]


@each_fallback
async def test_only_an_outage_starts_a_fallback(case: FallbackCase, provider: Provider) -> None:
    mount = await enable(case, provider.port, {})
    send = await case.prepare(mount, provider)
    outages = [case.throttling, *((status, b"no") for status in (408, 429, 500, 503))]
    rejections = [(status, b"no") for status in (200, 400, 401, 403, 404)]
    with capture_logs() as logs:
        for error in (*rejections, *outages):
            provider.error = error
            falls_back = error in outages or case.covers_rejections
            for _ in range(2):  # the second request may reuse the response
                assert await is_allowed(send(OWN)) == falls_back, error
            assert len(await list_fallbacks(mount)) == falls_back, error
            mount.node.time += 60
        (item,) = await list_fallbacks(mount)
        assert "503" in item["last_error"]
        assert await mount.node.ask("read", item["path"])
        provider.error = None
        assert await is_allowed(send(OWN))
    assert not await list_fallbacks(mount)
    events = {(line["event"], line["mount"]) for line in logs if line["event"].startswith("fallback")}
    assert events == {("fallback_in_use", "auth/m/"), ("fallback_ended", "auth/m/")}


async def check_hanging_sibling(case: FallbackCase, provider: Provider) -> None:
    mount = await enable(case, provider.port, {})
    send = await case.prepare(mount, provider)
    provider.denies = True
    provider.hangs_for = SIBLING
    for is_open in (False, True):  # a timeout, and then its own open breaker
        assert await is_allowed(send(SIBLING)), case
        assert (await wait_for_destination(mount, is_idle=True))["rejected"] == is_open, case
    assert not await is_allowed(send(OWN)), case
    assert (await wait_for_destination(mount, is_idle=True))["state"] == "open", case
    (item,) = await list_fallbacks(mount)
    assert SIBLING in item["path"] + item["detail"]


async def test_hanging_sibling_on_the_same_host_starts_no_fallback(stack: ExitStack) -> None:
    async with asyncio.TaskGroup() as outages:
        for case in FALLBACK_CASES:
            if case.has_sibling:
                outages.create_task(check_hanging_sibling(case, stack.enter_context(running_provider())))


@each_fallback
async def test_impatient_client_starts_no_fallback(case: FallbackCase, provider: Provider) -> None:
    mount = await enable(case, provider.port, {})
    send = await case.prepare(mount, provider)
    provider.denies = True
    await provider.abandon(send(OWN))
    patient = asyncio.create_task(is_allowed(send(OWN)))
    await asyncio.wait([patient], timeout=0.05)  # an opportunity to overtake the abandoned call
    provider.released.set()
    assert not await patient
    assert not await list_fallbacks(mount)


async def test_hanging_crl_does_not_block_another_on_the_same_host(provider: Provider) -> None:
    mount = await enable(next(case for case in CASES if case.plugin == "auth/cert"), provider.port, {})
    now = datetime.fromtimestamp(mount.node.time, UTC)
    crl = Authority("Office", now).revoke().encode()
    provider.answer = lambda _: (200, crl)
    for name in (OWN, SIBLING):  # the latest one is refreshed first
        await mount.write(f"crls/{name}", url=f"{mount.url}/{name}")
        mount.node.time += 1
    provider.hangs_for = SIBLING
    mount.node.time += 2 * FETCH_S
    await mount.node.periodic_work(PLUGINS["auth/cert"].engine).step()
    assert await attention_paths(mount.node) == [f"auth/m/crls/{SIBLING}"] * 2  # not refreshed, and so expiring


async def test_ldap_renewal_falls_back_only_if_every_server_is_unreachable(stack: ExitStack, tmp_path: Path) -> None:
    healthy = urlsplit(stack.enter_context(slapd(tmp_path)).plain).port
    down = stack.enter_context(faulty_peer("refuses"))
    mount = await enable(next(case for case in CASES if case.plugin == "auth/ldap"), healthy, {})
    await mount.write("config", **directory(healthy))
    token = await mount.node.token_by("auth/m/login/ada", {"password": PASSWORDS["ada"]}, token="")

    async def renews(*ports: int, **settings: Any) -> tuple[bool, int]:
        await mount.write("config", **directory(*ports) | {"starttls": False} | settings)
        return await is_allowed(mount.node.auth("auth/token/renew-self", token=token)), len(await list_fallbacks(mount))

    assert await renews(down) == (True, 1)
    assert await renews(healthy) == (True, 0)
    for name, code in {"busy": 51, "unavailable": 52, "other": 80}.items():
        with failing_ldap_peer(code) as port:
            assert await renews(port) == (True, 1), name
    for name, code in {"strongerAuthRequired": 8, "insufficientAccessRights": 50, "unwillingToPerform": 53}.items():
        with failing_ldap_peer(code) as port:
            assert await renews(port) == (False, 0), name
            with faulty_peer("refuses") as other:
                assert await renews(port, other) == (False, 0), name
    for mistake in ({"bindpass": "changed"}, {"userdn": "dc=absent"}, {"starttls": True}):  # the CA is unknown
        assert await renews(healthy, **mistake) == (False, 0), mistake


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
