"""Which HTTP requests share a connection, and which are repeated."""

import asyncio
import ssl
import threading
from collections.abc import Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest
from support.node.engines import mounted_node

from holdfast.common import http
from holdfast.core.fairness.queue import Tenant
from holdfast.core.outbound import http_calls, pools, resources
from holdfast.core.outbound.caller import calling_for
from holdfast.core.outbound.destinations import Outcome
from holdfast.core.outbound.threads import run_in_thread
from holdfast.engines.aws import AwsEngine
from holdfast.proto.errors import Unavailable


class Server(ThreadingHTTPServer):
    """Responds with the number of the connection. drops: how many requests to read without responding."""

    request_queue_size = 128
    connections = 0
    requests = 0
    drops = 0

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_port}"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Server

    def handle(self) -> None:
        self.server.connections += 1
        self.number = self.server.connections
        super().handle()

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests += 1
        if self.server.drops:
            self.server.drops -= 1
            self.close_connection = True
        else:
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n%5d" % self.number)


@pytest.fixture
def server() -> Iterator[Server]:
    with Server(("127.0.0.1", 0), Handler) as running:
        threading.Thread(target=running.serve_forever, args=(0.01,)).start()
        yield running
        running.shutdown()


async def post(server: Server, mount: str = "a", token: str = "a", **more: Any) -> int:
    options = {"limits": http.Limits(60, 100), "headers": {"Authorization": token}, **more}
    with calling_for(mount, Tenant("", mount)):
        return int((await run_in_thread(partial(http_calls.request, "POST", server.url, **options))).body)


async def test_a_connection_is_reused_only_with_the_same_mount_credentials_and_tls_settings(server: Server) -> None:
    variants = [{}, {"mount": "b"}, {"token": "b"}, {"tls": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}]
    assert [await post(server, **variant) for variant in variants * 2] == [1, 2, 3, 4] * 2


async def test_an_old_connection_is_replaced(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pools, "IDLE_S", 0)
    assert [await post(server), await post(server)] == [1, 2]


async def test_only_a_request_without_side_effects_is_repeated(server: Server) -> None:
    await post(server)
    server.drops = 1
    assert await post(server, is_repeatable=True) == 2
    server.drops = 1
    with pytest.raises(http.HttpError) as raised:
        await post(server)
    assert raised.value.was_sent
    assert server.requests == 4


async def test_aws_does_not_repeat_a_change_whose_response_was_lost(server: Server) -> None:
    root = {"access_key": "a", "secret_key": "s", "iam_endpoint": server.url, "sts_endpoint": server.url}
    role = {"credential_type": "iam_user", "policy_arns": "arn:aws:iam::aws:policy/p"}
    node = await mounted_node(AwsEngine(), {"config/root": root, "roles/user": role})
    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    server.drops = 10
    with pytest.raises(Unavailable):
        await node.ask("read", "aws/creds/user")
    assert server.requests == 1


async def test_a_malformed_token_is_not_the_destinations_failure(server: Server) -> None:
    with pytest.raises(http.HttpError):
        await post(server, token="a\r\nb")
    assert resources.resources().destinations.totals[Outcome.FAILED] == 0


async def test_one_token_per_client_displaces_no_other_mount(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pools, "IDLE_MAX", 8)
    await post(server, mount="quiet")
    for number in range(10):
        await post(server, token=str(number))
    assert await post(server, mount="quiet") == 1


async def test_threads_and_sockets_are_bounded_with_a_thousand_mounts(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(resources, "THREADS_MAX", 8)
    monkeypatch.setattr(pools, "IDLE_MAX", 16)
    earlier = set(threading.enumerate())
    await asyncio.gather(*(post(server, mount=str(number)) for number in range(1000)))
    assert sum(thread.name.startswith("outbound") for thread in set(threading.enumerate()) - earlier) <= 8
    assert resources.resources().pools.idle == 16
