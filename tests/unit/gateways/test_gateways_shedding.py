"""Under overload, consensus goes first, then authenticated requests; the rest waits or is rejected."""

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.front_end import serving_node
from support.node.gateway import Meter, aws_headers

from holdfast.gateways.asgi import App, Event, Receive, Scope, Send
from holdfast.gateways.aws.gateway import AwsGateway, token_of_access_key
from holdfast.gateways.aws.names import AwsConfig
from holdfast.gateways.azure.config import AzureConfig
from holdfast.gateways.azure.gateway import AzureGateway
from holdfast.gateways.common import shedding
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.common.shedding import Credentials, LoadShedder
from holdfast.gateways.grpc.gateway import GrpcGateway
from holdfast.gateways.grpc.rpc import methods_of
from holdfast.gateways.listener import Gateways
from holdfast.gateways.vault.gateway import VaultGateway
from holdfast.proto.errors import Overloaded
from holdfast.proto.v1 import kv_pb2, logical_pb2, sys_pb2

Headers = Sequence[tuple[str, str]]
LOGIN = "/v1/auth/approle/login"
PER_ITERATION = shedding.ITERATION_BYTES // shedding.REQUEST_BYTES


class Rig:
    """A shedder with clocks that the test sets. served: the paths that reached the default application, in order."""

    def __init__(self, node: CoreNode, app: App | None = None) -> None:
        self.now_s = self.cpu_s = 0.0
        self.overdue, self.has_capacity = False, True
        self.served: list[str] = []
        self.shed: list[str] = []
        inspector = node.core.inspector
        self.shedder = LoadShedder(
            app or self._serve,
            Credentials(
                knows_token=inspector.knows_token,
                signing_token=partial(token_of_access_key, node.core.signer, lambda: datetime.now(UTC)),
                clock=lambda: self.now_s,
            ),
            find_tenant=inspector.tenant,
            overdue=lambda: self.overdue,
            has_capacity=lambda: self.has_capacity,
            on_request=lambda: None,
            on_shed=self.shed.append,
            clock=lambda: self.now_s,
            cpu_clock=lambda: self.cpu_s,
        )

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await receive()
        except Overloaded:
            return
        self.served.append(scope["path"])

    def send(self, path: str, headers: Headers = (), body: bytes = b"") -> asyncio.Task[list[Event]]:
        """Start a request. The task returns the events of the response."""
        return asyncio.create_task(self._request(path, headers, body))

    async def _request(self, path: str, headers: Headers, body: bytes) -> list[Event]:
        sent: list[Event] = []

        async def receive() -> Event:
            return {"type": "http.request", "body": body}

        async def send(event: Event) -> None:
            sent.append(event)

        encoded = [(name.encode(), value.encode()) for name, value in headers]
        scope = {"method": "POST", "path": path, "raw_path": path.encode(), "query_string": b"", "headers": encoded}
        await self.shedder({**scope, "client": ("127.0.0.1", 5000), "extensions": {}}, receive, send)
        return sent


async def iterations(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


async def test_authenticated_requests_health_checks_and_unsealing_overtake_a_flood() -> None:
    node = await CoreNode().bootstrap()
    key = await node.ask("update", "auth/token/access-key", {"policies": ["root"]})
    signed = "AWS4-HMAC-SHA256 Credential={}/20270101/us-west-2/secretsmanager/aws4_request"
    rig = Rig(node)
    forged: list[Headers] = [
        [],
        [("x-vault-token", "hfs.invented")],
        [("authorization", "Bearer x")],
        [("authorization", signed.format(key["access_key_id"]))],
    ]
    flood = [rig.send(LOGIN, headers, b"x" * shedding.ITERATION_BYTES) for headers in forged * 50]
    valid = [
        *((name, node.token) for name in ("x-vault-token", "x-holdfast-token", "x-amz-security-token")),
        ("authorization", f"Bearer {node.token}"),
    ]
    urgent = [rig.send("/v1/secret/data/x", [header]) for header in valid]
    await asyncio.gather(*urgent, rig.send("/v1/sys/health"), rig.send("/v1/sys/unseal"))
    assert len(rig.served) - rig.served.count(LOGIN) == 6
    assert rig.served.count(LOGIN) < 10
    await asyncio.gather(*flood)


async def test_an_access_key_gives_priority_only_with_its_signature() -> None:
    node = await CoreNode().bootstrap()
    key = await node.ask("update", "auth/token/access-key", {"policies": ["root"]})
    rig = Rig(node)
    rig.has_capacity = False
    signed, forged = (
        list(aws_headers("ListSecrets", b"{}", key["access_key_id"], secret).items())
        for secret in (key["secret_access_key"], "guessed")
    )
    await rig.send("/", signed, b"{}")
    waiting = [rig.send("/", forged, b"{}"), rig.send("/", signed, b'{"a":1}'), rig.send(LOGIN, signed, b"{}")]
    await iterations(20)
    rig.now_s += shedding.WAIT_S_MAX + 1
    await asyncio.gather(*waiting)
    assert (rig.served, rig.shed) == (["/"], ["unauthenticated"] * 3)


async def test_a_burst_of_logins_on_a_busy_host_is_paced_and_not_rejected() -> None:
    rig = Rig(await CoreNode().bootstrap())
    burst = [rig.send(LOGIN) for _ in range(2000)]
    await iterations(3)
    assert 0 < len(rig.served) <= 3 * PER_ITERATION
    rig.now_s += 5.0
    rig.cpu_s += 5.0
    await asyncio.gather(*burst)
    assert (len(rig.served), rig.shed) == (2000, [])


async def test_requests_are_shed_after_sustained_overload() -> None:
    rig = Rig(await CoreNode().bootstrap())
    flood = [rig.send(LOGIN) for _ in range(500)]
    await iterations(6)
    rig.now_s += shedding.WAIT_S_MAX + 0.1
    await asyncio.gather(*flood)
    assert len(rig.shed) == 500 - len(rig.served) > 400
    await rig.send("/v1/later")
    assert rig.served[-1] == "/v1/later"


@pytest.mark.parametrize(("limit", "value"), [("WAITING_MAX", 10), ("WAITING_BYTES_MAX", 50_500)])
async def test_priority_lane_is_bounded(limit: str, value: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shedding, limit, value)
    rig = Rig(await CoreNode().bootstrap())
    rig.has_capacity = False
    flood = [rig.send(LOGIN, body=b"x" * 5000) for _ in range(30)]
    await iterations(20)
    assert (rig.served, rig.shed) == ([], ["unauthenticated"] * 20)
    flood.pop(0).cancel()
    rig.has_capacity = True
    await asyncio.gather(*flood)
    assert len(rig.served) == 9


@pytest.mark.parametrize("protocol", ["http", "grpc"])
async def test_login_overtakes_a_flood_on_another_mount(protocol: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shedding, "WAITING_MAX", 200)
    node = await CoreNode().bootstrap()
    for mount in ("noisy", "quiet"):
        await node.ask("update", f"sys/auth/{mount}", {"type": "approle"})
    rig = Rig(node)

    def log_in(mount: str) -> asyncio.Task[list[Event]]:
        if protocol == "http":
            return rig.send(f"/v1/auth/{mount}/login")
        message = logical_pb2.ExecuteRequest(path=f"auth/{mount}/login").SerializeToString()
        return rig.send("/holdfast.v1.LogicalService/Execute", body=len(message).to_bytes(5) + message)

    rig.has_capacity = False
    flood = [log_in("noisy") for _ in range(200)]
    quiet = log_in("quiet")
    await asyncio.wait([*flood, quiet], return_when=asyncio.FIRST_COMPLETED)
    assert not quiet.done(), "a request of the flood was rejected instead"
    rig.has_capacity = True
    await quiet
    assert len(rig.served) <= 2 * PER_ITERATION
    await asyncio.gather(*flood)


@pytest.mark.parametrize(("departures", "shed"), [(0, 0), (1, 0), (shedding.DEPARTURES_MAX, 50)])
async def test_backlog_is_served_newest_first_and_shed_once_many_clients_give_up(departures: int, shed: int) -> None:
    rig = Rig(await CoreNode().bootstrap())
    rig.has_capacity = False
    leaving = [rig.send(LOGIN) for _ in range(departures)]
    staying = [rig.send(LOGIN) for _ in range(50)]
    await iterations(20)
    rig.now_s += shedding.DEPARTURE_S + 1
    for request in leaving:
        request.cancel()
    newest = rig.send(f"{LOGIN}/newest")
    await iterations(20)
    rig.has_capacity = True
    await asyncio.gather(*staying, newest)
    assert (rig.served[0], len(rig.shed)) == (f"{LOGIN}/newest", shed)


@pytest.mark.parametrize(("pause_s", "shed"), [(0, 1), (shedding.CALM_S, 0)])
async def test_short_wait_outlasts_an_empty_queue_until_it_is_calm(pause_s: float, shed: int) -> None:
    rig = Rig(await CoreNode().bootstrap())
    rig.has_capacity = False
    leaving = [rig.send(LOGIN) for _ in range(shedding.DEPARTURES_MAX)]
    await iterations(20)
    rig.now_s += shedding.DEPARTURE_S + 1
    for request in leaving:
        request.cancel()
    await asyncio.wait(leaving)
    rig.now_s += pause_s
    retry = rig.send(LOGIN)
    await iterations(20)
    rig.now_s += 1
    rig.has_capacity = True
    await retry
    assert len(rig.shed) == shed


async def test_no_request_starts_while_a_heartbeat_is_overdue() -> None:
    node = await CoreNode().bootstrap()
    rig = Rig(node)
    rig.overdue = True
    requests = [rig.send(LOGIN), rig.send("/v1/secret/data/x", [("x-vault-token", node.token)])]
    await iterations(10)
    assert not rig.served
    rig.overdue = False
    await asyncio.gather(*requests)
    assert len(rig.served) == 2


async def test_a_revoked_token_loses_its_priority() -> None:
    node = await CoreNode().bootstrap()
    token = await node.token_by("auth/token/create", {"policies": ["root"]})
    rig = Rig(node)
    rig.has_capacity = False
    await rig.send("/v1/a", [("x-vault-token", token)])
    await node.ask("update", "auth/token/revoke", {"token": token})
    rig.now_s += shedding.VERIFIED_S + 1
    waiting = rig.send("/v1/b", [("x-vault-token", token)])
    await iterations(5)
    rig.now_s += shedding.WAIT_S_MAX + 1
    await waiting
    assert (rig.served, rig.shed) == (["/v1/a"], ["unauthenticated"])


@pytest.mark.parametrize(
    ("path", "headers", "status", "header"),
    [
        (LOGIN, [], 429, (b"retry-after", b"1")),
        ("/secrets/x", [("host", "vault.test")], 429, (b"retry-after", b"1")),
        ("/", [("x-amz-target", "secretsmanager.ListSecrets")], 400, (b"x-amzn-errortype", b"ThrottlingException")),
        ("/holdfast.v1.KvService/Get", [("content-type", "application/grpc")], 200, (b"grpc-status", b"8")),
    ],
)
async def test_each_protocol_returns_its_own_retryable_error(
    path: str, headers: Headers, status: int, header: tuple[bytes, bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shedding, "WAITING_MAX", 0)
    node = await CoreNode().bootstrap()
    interceptor, handle = Interceptor(meter=Meter(), runtime=node.runtime), node.core.handle
    unused: Any = None
    async with serving_node() as front:
        gateways = Gateways(
            grpc=GrpcGateway(interceptor, methods_of(kv_pb2.DESCRIPTOR.services_by_name["KvService"], front.kv)),
            vault=VaultGateway(interceptor, handle, node.core.authenticate, unused, lambda: ""),
            azure=AzureGateway(interceptor, handle, node.core.authenticate, AzureConfig()),
            aws=AwsGateway(
                interceptor, handle, node.core.authenticate, node.core.signer, AwsConfig(), node.runtime.now
            ),
        )
        rig = Rig(node, gateways)
        rig.has_capacity = False
        start, *_ = await rig.send(path, headers)
    assert start["status"] == status
    assert header in start["headers"]


async def test_each_system_probe_has_separate_priority_lane() -> None:
    async with serving_node() as front:
        methods = methods_of(sys_pb2.DESCRIPTOR.services_by_name["SysService"], front.sys)
    probes = {path for path, rpc in methods.items() if not rpc.entry.counted}
    assert probes == {path for path in shedding.LANES if "SysService" in path}
