"""A request from the event loop has the results, limits and breaker of one from a thread."""

import asyncio
import contextlib
import re
import ssl
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.network.connect_proxy import connect_proxy
from support.node.core_node import CoreNode

from holdfast.auth.kubernetes import KubernetesMethod
from holdfast.common import http
from holdfast.common.proxy import Proxy
from holdfast.common.tls import client_context
from holdfast.core.outbound import http_calls
from holdfast.core.outbound.attempts import CircuitOpen
from holdfast.core.outbound.breaker import Breaker
from holdfast.core.outbound.destinations import Outcome
from holdfast.core.outbound.resources import CALLS_PER_DESTINATION_MAX, resources
from holdfast.core.outbound.threads import RequestThreads, Slot, run_on_loop
from holdfast.server.certificates.pki import create_ca, issue_node

HEAD = b"HTTP/1.1 200 OK\r\n"
CHUNKED = HEAD + b"Transfer-Encoding: chunked\r\n\r\n1\r\no\r\n1\r\nk\r\n0\r\n\r\n"
CLOSE = b"<close>"
LIMITS = http.Limits(60, 50_000)


def sized(body: bytes) -> bytes:
    return HEAD + b"Content-Length: %d\r\n\r\n" % len(body) + body


class Server:
    """Runs on the test's event loop, so a response has been written whole when the client wakes."""

    def __init__(self) -> None:
        self.response = sized(b"ok")
        self.requests: list[bytes] = []
        self.writers: list[asyncio.StreamWriter] = []
        self.port = 0
        self.url = ""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        with contextlib.suppress(OSError, EOFError, asyncio.CancelledError), contextlib.closing(writer):
            while head := await reader.readuntil(b"\r\n\r\n"):
                self.requests.append(head + await reader.readexactly(int(re.findall(rb"Length: (\d+)", head)[0])))
                writer.write(self.response.removesuffix(CLOSE))
                if self.response.endswith(CLOSE):
                    return


@contextlib.asynccontextmanager
async def serving(tls: ssl.SSLContext | None = None) -> AsyncIterator[Server]:
    server = Server()
    with contextlib.closing(await asyncio.start_server(server.serve, "127.0.0.1", 0, ssl=tls)) as listener:
        server.port = listener.sockets[0].getsockname()[1]
        server.url = f"http://127.0.0.1:{server.port}/a?b"
        try:
            yield server
        finally:
            for writer in server.writers:
                writer.transport.abort()


async def query(url: str, until: float | None = None, **more: Any) -> bytes:
    send = partial(http_calls.query, **{"limits": LIMITS, "body": b"x", "headers": {"A": "b"}, **more})
    return (await RequestThreads("a").run(run_on_loop, send, url, until=until)).body


async def request(url: str) -> bytes:
    send = partial(http_calls.request, limits=LIMITS, body=b"x", headers={"A": "b"}, is_repeatable=True)
    return (await RequestThreads("b").run(send, "POST", url)).body


async def wait_until(condition: Any) -> None:
    async with asyncio.timeout(60):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.001)


def without_threads() -> Any:
    return mock.patch.object(Slot, "run", side_effect=AssertionError("a thread was used"))


RESPONSES = {
    "sized": sized(b"ok"),
    "chunked": CHUNKED,
    "continued": b"HTTP/1.1 100 Continue\r\n\r\n" + CHUNKED,
    "ended by closing": HEAD + b"\r\nok" + CLOSE,
    "large": sized(bytes(range(250)) * 200),
    "too large": sized(bytes(50_001)),
    "too many header bytes": HEAD + b"A: %s\r\n" % (b"a" * 60_000) * 6 + b"\r\n",
    "incomplete": sized(b"ok")[:-1] + CLOSE,
    "incomplete chunks": CHUNKED[:-8] + CLOSE,
    "not HTTP": b"hello\r\n" + CLOSE,
    "dropped": CLOSE,
}


@pytest.mark.parametrize("name", RESPONSES)
async def test_result_equals_that_of_a_thread(name: str) -> None:
    async def observe(send: Any) -> Any:
        async with serving() as server:
            await send(server.url)
            server.response = RESPONSES[name]
            (result,) = await asyncio.gather(send(server.url), return_exceptions=True)
            server.response = sized(b"next")
            assert await send(server.url) == b"next"
            assert len(set(server.requests)) == 1
            return repr(result), len(server.requests), len(server.writers)

    assert await observe(query) == await observe(request)
    on_loop, in_thread = resources().destinations.statuses()
    assert on_loop.outcomes == in_thread.outcomes


@pytest.mark.parametrize("whole", [sized(b"ok"), CHUNKED], ids=["sized", "chunked"])
async def test_response_may_pause_at_any_byte(whole: bytes) -> None:
    async with serving() as server:
        await query(server.url)
        for cut in range(1, len(whole)):
            server.response = whole[:cut]
            call = asyncio.create_task(query(server.url))
            await wait_until(resources().threads.in_use)
            server.writers[-1].write(whole[cut:])
            assert await call == b"ok"


@pytest.mark.parametrize("start", [b"", HEAD])
async def test_cancelled_call_never_passes_its_response_on(start: bytes) -> None:
    async with serving() as server:
        await query(server.url)
        server.response = start
        call = asyncio.create_task(query(server.url))
        await wait_until(lambda: len(server.requests) == 2 and resources().threads.in_use() == bool(start))
        call.cancel()
        await asyncio.wait([call])
        assert resources().lanes.in_use() == bool(start)
        server.writers[0].write(sized(b"late").removeprefix(start))
        await wait_until(lambda: not resources().lanes.in_use())
        assert resources().pools.idle == 0


@pytest.mark.parametrize(("limit", "outcome"), [("idle", Outcome.TIMED_OUT), ("deadline", Outcome.ABANDONED)])
async def test_only_the_servers_own_timeout_counts(limit: str, outcome: Outcome) -> None:
    async with serving() as server:
        await query(server.url)
        server.response = b""
        until = asyncio.get_running_loop().time() + 0.05
        options = {"limits": http.Limits(60, 10, 0.05)} if limit == "idle" else {"until": until}
        with without_threads(), pytest.raises(http.TimedOut):
            await query(server.url, **options)
    assert resources().destinations.totals[outcome] == 1


async def test_open_breaker_rejects_the_call() -> None:
    async with serving() as server:
        await query(server.url)
        with without_threads(), mock.patch.object(Breaker, "admit", return_value=False), pytest.raises(CircuitOpen):
            await query(server.url)
        assert len(server.requests) == 1


async def test_calls_share_the_lane() -> None:
    released = asyncio.Event()
    count = CALLS_PER_DESTINATION_MAX + 1
    calls = asyncio.gather(*(RequestThreads("a").run(run_on_loop, lambda _: released.wait()) for _ in range(count)))
    await wait_until(resources().lanes.waiting)
    released.set()
    await calls


async def test_unusual_requests_are_left_to_the_library() -> None:
    async with serving() as server:
        await query(server.url)
        assert await query(server.url, body=bytes(8_000_000)) == b"ok"
        with pytest.raises(http.HttpError):
            await query(server.url, headers={"A": "b", "Accept": "a\r\nInjected: b"})
        assert len(server.requests) == 2


async def test_tunnel_with_tls_is_reused(tmp_path: Path) -> None:
    trust = client_context(cafile=create_ca(tmp_path / "certs", "test").cert_file)
    files = issue_node(tmp_path / "certs", "api", ["api.invalid"])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.cert_file, files.key_file)
    async with serving(tls) as server:
        with connect_proxy({"api.invalid:443": server.port}) as proxy:
            send = partial(query, "https://api.invalid", tls=trust, proxy=Proxy(proxy.url))
            await send()
            with without_threads():
                assert await send() == b"ok"
        assert len(set(server.requests)) == 1


async def test_kubernetes_login_takes_no_thread() -> None:
    node = await CoreNode(methods=[KubernetesMethod()]).bootstrap()
    role = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop"}
    async with serving() as server:
        user = b'{"username": "system:serviceaccount:shop:web", "uid": "1"}'
        server.response = sized(b'{"status": {"authenticated": true, "user": %s}}' % user)
        config = {"kubernetes_host": f"http://127.0.0.1:{server.port}", "token_reviewer_jwt": "reviewer"}
        await node.ask("update", "sys/auth/kubernetes", {"type": "kubernetes"})
        await node.ask("update", "auth/kubernetes/config", config)
        await node.ask("update", "auth/kubernetes/role/web", role)
        await node.auth("auth/kubernetes/login", {"role": "web", "jwt": "first"}, token="")
        with without_threads():
            assert await node.auth("auth/kubernetes/login", {"role": "web", "jwt": "second"}, token="")
