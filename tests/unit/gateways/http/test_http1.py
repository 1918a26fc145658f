"""HTTP/1.0 and HTTP/1.1: framing, request smuggling, and clients that are slow or that flood."""

import asyncio
import re

import pytest
from support.node.http_wire import connect

from holdfast.gateways.asgi import Receive, Scope, Send
from holdfast.gateways.http.connection import HEAD_TIMEOUT_S
from holdfast.gateways.http.http1 import BUFFER_BYTES_MAX, WRITE_BYTES

POST = b"POST /a HTTP/1.1\r\nHost: a\r\n"
GET = b"GET /next HTTP/1.1\r\nHost: a\r\n\r\n"
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"
START = {"type": "http.response.start", "status": 200, "headers": []}


def parse_statuses(output: bytes) -> list[int]:
    return [int(status) for status in re.findall(rb"HTTP/1\.1 (\d+) ", output)]


@pytest.mark.parametrize("chunk_bytes", [1, 7, 1000])
async def test_pipelined_requests_are_served_in_order_however_they_are_split(chunk_bytes: int) -> None:
    requests = (
        POST + b"Content-Length: 3\r\n\r\none",
        CHUNKED + b"1;name=value\r\nt\r\n2\r\nwo\r\n0\r\nTrailer: x\r\n\r\n",
        b"\r\nLIST http://a/b%20c?d HTTP/1.1\r\nHost: a\r\n\r\n",
        GET,
    )
    async with connect() as wire:
        await wire.send(b"".join(requests), chunk_bytes)
        bodies = re.findall(rb"127\.0\.0\.1 (.*?)(?=HTTP/|$)", wire.take())
        assert bodies == [b"POST /a one", b"POST /a two", b"LIST /b c ", b"GET /next "]
        assert not wire.ended


@pytest.mark.parametrize(
    "request_bytes",
    [
        POST + b"Content-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        POST + b"Content-Length: 0\r\nContent-Length: 0\r\n\r\n",
        POST + b"Content-Length: +0\r\n\r\n",
        POST + b"Content-Length: 0x0\r\n\r\n",
        POST + b"Content-Length: 0, 0\r\n\r\n",
        POST + b"Content-Length:\r\n\r\n",
        POST + b"Content-Length : 0\r\n\r\n",
        POST + b"Content-Length: \x0b0\r\n\r\n",
        POST + b"Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n",
        POST + b"Transfer-Encoding: chunked\r\nTransfer-Encoding: identity\r\n\r\n0\r\n\r\n",
        POST + b"Transfer-Encoding:\r\n chunked\r\n\r\n0\r\n\r\n",
        POST + b"A: b\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        POST + b"A: b\rContent-Length: 0\r\n\r\n",
        POST + b"A: \0\r\n\r\n",
        POST + b"Host: b\r\n\r\n",
        b"POST /a HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        b"POST /a HTTP/1.1\r\n\r\n",
        b"POST /a HTTP/1.10\r\nHost: a\r\n\r\n",
        b"POST  /a HTTP/1.1\r\nHost: a\r\n\r\n",
        b"CONNECT a:443 HTTP/1.1\r\nHost: a\r\n\r\n",
        CHUNKED + b"0x0\r\n\r\n",
        CHUNKED + b"-0\r\n\r\n",
        CHUNKED + b"0\n\r\n",
        CHUNKED + b"1;a\nb\r\nx\r\n0\r\n\r\n",
        CHUNKED + b"1\r\nxx\r\n0\r\n\r\n",
        CHUNKED + b"10000000000000000\r\n\r\n",
        CHUNKED + b"0\r\n",
    ],
)
async def test_an_ambiguous_request_is_rejected_and_nothing_after_it_is_served(request_bytes: bytes) -> None:
    async with connect() as wire:
        await wire.send(request_bytes + GET)
        assert parse_statuses(wire.take()) in ([400], [501])
        assert wire.ended


async def test_the_unread_body_of_a_rejected_request_is_not_served_as_a_request() -> None:
    async def reject(scope: Scope, receive: Receive, send: Send) -> None:
        await send({**START, "status": 404})
        await send({"type": "http.response.body"})

    async with connect(reject) as wire:
        await wire.send(POST + b"Content-Length: %d\r\n\r\n" % len(GET))
        await wire.send(GET)
        assert parse_statuses(wire.take()) == [404]
        assert wire.ended


@pytest.mark.parametrize(("header", "ends"), [(b"", True), (b"Connection: Keep-Alive\r\n", False)])
async def test_http_1_0_closes_the_connection_unless_the_client_asks_for_keep_alive(header: bytes, ends: bool) -> None:
    async with connect() as wire:
        await wire.send(b"GET /v1/sys/health HTTP/1.0\r\n" + header + b"\r\n")
        assert parse_statuses(wire.take()) == [200]
        assert wire.ended is ends


async def test_half_closed_client_gets_response() -> None:
    async with connect() as wire:
        wire.connection.data_received(b"GET / HTTP/1.0\r\n\r\n")
        wire.connection.eof_received()
        await wire.settle()
        assert parse_statuses(wire.take()) == [200]


async def test_a_truncated_body_never_reaches_the_application_as_a_complete_one() -> None:
    async with connect() as wire:
        await wire.send(POST + b"Content-Length: 9\r\n\r\npart")
        wire.connection.eof_received()
        await wire.settle()
        assert (wire.take(), wire.connection.server.tasks) == (b"", set())


async def test_a_client_that_expects_100_continue_gets_it() -> None:
    async with connect() as wire:
        await wire.send(POST + b"Expect: 100-continue\r\nContent-Length: 1\r\n\r\n")
        assert parse_statuses(wire.take()) == [100]
        await wire.send(b"x")
        assert parse_statuses(wire.take()) == [200]


@pytest.mark.parametrize(("version", "body"), [(b"1.1", b"4\r\npart\r\n"), (b"1.0", b"part")])
async def test_a_download_that_fails_resets_the_connection(version: bytes, body: bytes) -> None:
    async def fail(scope: Scope, receive: Receive, send: Send) -> None:
        await send(START)
        await send({"type": "http.response.body", "body": b"part", "more_body": True})
        raise RuntimeError

    async with connect(fail) as wire:
        await wire.send(b"GET / HTTP/%b\r\nHost: a\r\n\r\n" % version)
        assert wire.take().endswith(b"\r\n\r\n" + body)
        assert wire.aborted


async def test_a_line_break_in_a_response_header_is_not_sent() -> None:
    async def inject(scope: Scope, receive: Receive, send: Send) -> None:
        await send({**START, "headers": [(b"location", b"/\r\nset-cookie: a")]})

    async with connect(inject) as wire:
        await wire.send(GET)
        output = wire.take()
        assert parse_statuses(output) == [500]
        assert b"set-cookie" not in output


async def test_slow_request_headers_have_single_deadline() -> None:
    async with connect() as wire:
        await wire.send(GET + b"GET / HT")
        deadline = wire.connection.deadline
        assert deadline <= asyncio.get_running_loop().time() + HEAD_TIMEOUT_S
        await wire.send(b"TP/1.1\r\n")
        wire.connection.check_deadlines(deadline)
        assert wire.ended


async def test_a_body_that_stalls_ends_the_connection() -> None:
    async with connect(stall_s=0.0) as wire:
        await wire.send(POST + b"Content-Length: 9\r\n\r\npart")
        assert wire.aborted


@pytest.mark.parametrize("timeout", [None, "6m", 0])
async def test_idle_connection_is_closed_after_five_minutes_by_default(timeout: str | int | None) -> None:
    async with connect() if timeout is None else connect(http_idle_timeout=timeout) as wire:
        await wire.send(GET)
        wire.connection.check_deadlines(asyncio.get_running_loop().time() + 301)
        assert wire.ended is (timeout is None)


@pytest.mark.parametrize("start", [POST + b"Content-Length: 99999999\r\n\r\n", GET])
async def test_request_body_has_backpressure(start: bytes) -> None:
    async def wait(scope: Scope, receive: Receive, send: Send) -> None:
        await asyncio.Event().wait()

    async with connect(wait) as wire:
        assert await wire.send(start + GET * 200_000) < 3 * BUFFER_BYTES_MAX


async def test_a_client_that_does_not_read_holds_little_memory_and_is_disconnected() -> None:
    async def download(scope: Scope, receive: Receive, send: Send) -> None:
        await send(START)
        await send({"type": "http.response.body", "body": bytes(10_000_000)})

    async with connect(download) as wire:
        wire.unread_max = WRITE_BYTES
        await wire.send(GET)
        assert len(wire.take()) < 3 * WRITE_BYTES
        await wire.settle()
        assert WRITE_BYTES < len(wire.output) < 3 * WRITE_BYTES, "the response continues when the client reads"
        wire.connection.check_deadlines(asyncio.get_running_loop().time() + 61)
        await wire.settle()
        assert wire.aborted
        assert not wire.connection.server.tasks
