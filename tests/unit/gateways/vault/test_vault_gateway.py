"""Vault's API over ASGI, with a stubbed core."""

import re
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.gateway import Meter, vault_json_response, vault_raw_response

from holdfast.cluster.runtime import Runtime
from holdfast.common.json_codec import loads, parse_object
from holdfast.core.request import Request, Response
from holdfast.gateways.asgi import Event
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.vault.gateway import VaultGateway
from holdfast.proto.errors import NO_ROUTE, NotFound, ShareRejected


@pytest.mark.parametrize(("bytes_max", "status"), [(10_000, 429), (30_000, 204)])
async def test_partial_bodies_use_bounded_memory(bytes_max: int, status: int) -> None:
    interceptor = Interceptor(meter=Meter(), runtime=Runtime(on_fatal=pytest.fail))
    interceptor.budget.incoming.limit.capacity = bytes_max

    async def handle(request: Request) -> Response:
        assert len(request.data["a"]) == 15_000
        return Response()

    unused: Any = None
    body, sent = b'{"a":"%b"}' % (b"x" * 15_000), list[Event]()
    parts = iter([body[:100], body[100:900], body[900:]])

    async def receive() -> Event:
        part = next(parts)
        return {"type": "http.request", "body": part, "more_body": not part.endswith(b"}")}

    async def send(event: Event) -> None:
        sent.append(event)

    scope = {
        "method": "POST",
        "path": "/v1/a/b",
        "raw_path": b"/v1/a/b",
        "query_string": b"",
        "headers": [],
        "extensions": {},
    }
    await VaultGateway(interceptor, handle, unused, unused, lambda: "")(scope, receive, send)
    assert (sent[0]["status"], interceptor.budget.total.held.total) == (status, 0)


@pytest.mark.parametrize(("path", "status"), [("sys/unseal", 400), ("secret/x", 204)])
async def test_unauthenticated_endpoints_accept_only_small_bodies(path: str, status: int) -> None:
    interceptor = Interceptor(meter=Meter(), runtime=Runtime(on_fatal=pytest.fail))

    async def handle(request: Request) -> Response:
        del request
        return Response()

    async def receive() -> Event:
        return {"type": "http.request", "body": b'{"key":"%b"}' % (b"x" * 10_000), "more_body": False}

    async def send(event: Event) -> None:
        sent.append(event)

    unused: Any = None
    sent = list[Event]()
    scope = {"method": "POST", "raw_path": f"/v1/{path}".encode(), "query_string": b"", "headers": [], "extensions": {}}
    await VaultGateway(interceptor, handle, unused, unused, lambda: "")(scope, receive, send)
    assert sent[0]["status"] == status


async def test_repeated_share_returns_unseal_progress() -> None:
    async def handle(request: Request) -> Response:
        if request.path == "sys/unseal":
            raise ShareRejected("given already", details={"kind": request.data["key"]})
        assert request.path == "sys/seal-status"
        return Response(data={"progress": 1})

    status, body = await vault_json_response(handle, "PUT", "sys/unseal", b'{"key": "repeated"}')
    assert (status, body["progress"]) == (200, 1)
    assert (await vault_json_response(handle, "PUT", "sys/unseal", b'{"key": "other_set"}'))[0] == 400


@pytest.mark.parametrize("route", ["revoke", "revoke-prefix/db/creds", "revoke-force/db/creds"])
async def test_revocation_of_nothing_has_the_status_that_its_client_accepts(route: str) -> None:
    node = await CoreNode().bootstrap()
    request = node.core.handle, "POST", f"sys/leases/{route}", b'{"lease_id": "db/a/b"}' if route == "revoke" else b""
    for agent, expected in ((b"curl/8", 200), (b"Java-http-client/25", 204), (b"Java/1.8.0", 204)):
        status, body = await vault_raw_response(*request, token=node.token, extra_headers=((b"user-agent", agent),))
        assert (status, b"nothing was revoked" in body) == (expected, expected == 200)


async def test_kv_v1_path_on_v2_mount_is_explained() -> None:
    node = await CoreNode().bootstrap()
    status, body = await vault_json_response(node.core.handle, "PUT", "secret/foo", b'{"a": 1}', token=node.token)
    assert (status, "vault kv put" in body["warnings"][0]) == (404, True)
    assert "errors" in (await vault_json_response(node.core.handle, "GET", "other/foo", token=node.token))[1]
    assert (await vault_json_response(node.core.handle, "GET", "secret/foo"))[0] == 403


async def test_unsupported_vault_feature_is_rejected_not_empty() -> None:
    async def handle(request: Request) -> Response:
        raise NotFound("nothing", details=NO_ROUTE)

    status, body = await vault_json_response(handle, "GET", "sys/internal/counters/requests")
    assert (status, "see sys/metrics" in body["errors"][0]) == (405, True)


async def test_renewal_returns_token_and_lists_are_sorted() -> None:
    async def handle(request: Request) -> Response:
        return Response(auth={"client_token": ""}) if "renew" in request.path else Response(data={"keys": ["b", "a"]})

    for path, body, token in (("renew-self", b"{}", "mine"), ("renew", b'{"token": "other"}', "other")):
        assert (await vault_json_response(handle, "PUT", f"auth/token/{path}", body))[1]["auth"][
            "client_token"
        ] == token
    assert (await vault_json_response(handle, "LIST", "secret/metadata"))[1]["data"]["keys"] == ["a", "b"]


async def test_cached_read_returns_identical_bytes() -> None:
    node = await CoreNode().bootstrap()
    data = '{"text":"ü \\u2028 \\" \\\\ \\t","price":3.10,"large":123456789012345678901234567890,"none":null,"in":[{}]}'
    stored = {"data": parse_object(data.encode()), "options": {}}
    await node.ask("update", "secret/data/a", stored)
    await node.ask("update", "secret/metadata/a", {"custom_metadata": {"owner": "Zoë"}})
    bodies = set()

    async def parsed(request: Request) -> Response:
        return await node.core.handle(msgspec.structs.replace(request, as_stored=False))

    for handle in (parsed, *[node.core.handle] * 4):
        status, body = await vault_raw_response(handle, "GET", "secret/data/a", token=node.token)
        assert status == 200
        bodies.add(re.sub(rb'"request_id":"[0-9a-f]+"', b'"request_id":""', body))
    assert len(bodies) == 1
    assert loads(bodies.pop())["data"]["data"] == loads(data)


@pytest.mark.parametrize(
    ("scheme", "proxy_scheme", "leader", "redirected"),
    [
        ("http", b"http", "http://leader:8200", True),
        ("http", b"http", "https://leader:8200", True),
        ("https", b"", "https://leader:8200", True),
        ("https", b"http", "http://leader:8200", False),
        ("http", b"HTTPS", "http://leader:8200", False),
    ],
)
async def test_a_redirect_never_moves_a_client_from_tls_to_plain_http(
    scheme: str, proxy_scheme: bytes, leader: str, *, redirected: bool
) -> None:
    sent = list[Event]()

    async def handle(_: Request) -> Response:
        return Response()

    async def receive() -> Event:
        return {"type": "http.request", "body": b"", "more_body": False}

    async def send(event: Event) -> None:
        sent.append(event)

    unused: Any = None
    headers = [(b"x-vault-no-request-forwarding", b"true"), (b"x-forwarded-proto", proxy_scheme)]
    scope = {"method": "PUT", "raw_path": b"/v1/a", "query_string": b"", "headers": headers, "extensions": {}}
    interceptor = Interceptor(meter=Meter(), runtime=Runtime(on_fatal=pytest.fail))
    await VaultGateway(interceptor, handle, unused, unused, lambda: leader)(scope | {"scheme": scheme}, receive, send)
    expected = (307, f"{leader}/v1/a".encode()) if redirected else (204, None)
    assert (sent[0]["status"], dict(sent[0]["headers"]).get(b"location")) == expected


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("PUT", "sys/rotate", 204),
        ("PUT", "sys/leases/revoke-prefix/database", 204),
        ("GET", "sys/rotate/config", 200),
        ("GET", "sys/rekey/verify", 400),
        ("GET", "secret/data//app", 307),
        ("GET", "secret/data/./app", 307),
        ("GET", "secret/data/..app", 200),
        ("GET", "../ui", 200),
    ],
)
async def test_statuses_are_vaults(method: str, path: str, status: int) -> None:
    async def handle(request: Request) -> Response:
        return Response(data={"rekey": {"started": False}})

    async def receive() -> Event:
        return {"type": "http.request", "body": b"", "more_body": False}

    async def send(event: Event) -> None:
        sent.append(event)

    unused: Any = None
    sent, interceptor = list[Event](), Interceptor(meter=Meter(), runtime=Runtime(on_fatal=pytest.fail))
    scope = {
        "method": method,
        "raw_path": f"/v1/{path}".encode(),
        "query_string": b"",
        "headers": [],
        "extensions": {},
    }
    await VaultGateway(interceptor, handle, unused, unused, lambda: "")(scope, receive, send)
    assert sent[0]["status"] == status
