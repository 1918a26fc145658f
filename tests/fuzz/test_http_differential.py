"""Where the HTTP server and a reference parser (h11, h2) both accept a byte stream, they see the same requests.

Either may reject a request that the other accepts: a rejection ends the connection or the stream, so it cannot
desynchronize the server from a proxy. Each stream is delivered whole and in random parts.
"""

import contextlib
import re
from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import NamedTuple

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import h11
import hpack
import pytest
from fuzz.http_streams import generate_http1, generate_http2, split
from support.node import http_wire

from holdfast.gateways.asgi import Receive, Scope, Send

CASES_FACTOR = 4
_CASE_INSENSITIVE = (b"transfer-encoding",)


class Request(NamedTuple):
    method: bytes
    target: bytes
    headers: list[tuple[bytes, bytes]]
    body: bytes


Requests = dict[int, Request]
"""The complete requests of a connection, by position (HTTP/1) or by stream (HTTP/2)."""


def normalize(method: bytes, target: bytes, headers: Iterable[tuple[bytes, bytes]], body: bytes) -> Request:
    """Remove differences without meaning: an empty query, and the order of headers with different names."""
    path, _, query = target.partition(b"?")
    fields = [(name, value.lower() if name in _CASE_INSENSITIVE else value) for name, value in headers]
    return Request(method, path + b"?" + query, sorted(fields, key=lambda field: field[0]), body)


async def parse_with_server(parts: Iterable[bytes]) -> Requests:
    requests: Requests = {}

    async def record(scope: Scope, receive: Receive, send: Send) -> None:
        body, more = b"", True
        while more:
            event = await receive()
            body, more = body + event["body"], event["more_body"]
        key = getattr(receive.__self__, "id", len(requests))  # type: ignore[attr-defined]
        target = scope["raw_path"] + b"?" + scope["query_string"]
        requests[key] = normalize(scope["method"].encode(), target, scope["headers"], body)
        await send({"type": "http.response.start", "status": 204, "headers": []})
        await send({"type": "http.response.body"})

    async with http_wire.connect(record) as wire:
        for part in parts:
            await wire.send(part)
    return requests


def parse_with_h11(data: bytes) -> Requests:
    requests: Requests = {}
    with contextlib.suppress(h11.RemoteProtocolError):
        while data:
            parser, body = h11.Connection(h11.SERVER), b""
            parser.receive_data(data)
            if not isinstance(head := parser.next_event(), h11.Request):
                break
            while isinstance(event := parser.next_event(), h11.Data):
                body += event.data
            if not isinstance(event, h11.EndOfMessage):
                break
            target, headers = head.target, list(head.headers)
            if absolute := re.fullmatch(rb"(?i)https?://([^/]*)(.*)", target):  # RFC 9112, section 3.2.2
                host, target = absolute.groups()
                headers = [(b"host", host), *(field for field in headers if field[0] != b"host")]
            requests[len(requests)] = normalize(head.method, target, headers, body)
            data = parser.trailing_data[0]
    return requests


def receive_with_h2(data: bytes) -> Iterator[h2.events.Event]:
    """Yield the events before the first error. h2 raises KeyError for an ORIGIN frame."""
    parser = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False, normalize_inbound_headers=False))
    parser.initiate_connection()
    with contextlib.suppress(h2.exceptions.ProtocolError, KeyError):
        for start in range(0, len(data), 9):  # an error discards the events of its call, so pass one frame at most
            yield from parser.receive_data(data[start : start + 9])


def parse_with_h2(data: bytes) -> Requests:
    requests: Requests = {}
    heads: dict[int, list[tuple[bytes, bytes]]] = {}
    bodies: dict[int, bytes] = {}
    for event in receive_with_h2(data):
        if isinstance(event, h2.events.RequestReceived):
            heads[event.stream_id], bodies[event.stream_id] = list(event.headers), b""
        elif isinstance(event, h2.events.DataReceived):
            bodies[event.stream_id] += event.data
        elif isinstance(event, h2.events.StreamEnded):
            fields = heads[event.stream_id]
            by_name, headers = dict(fields), [field for field in fields if not field[0].startswith(b":")]
            if b"host" not in by_name:
                headers.append((b"host", by_name[b":authority"]))
            method, target = by_name[b":method"], by_name.get(b":path", b"")
            requests[event.stream_id] = normalize(method, target, headers, bodies[event.stream_id])
    return requests


@pytest.mark.parametrize(
    ("generate", "parse_with_reference"), [(generate_http1, parse_with_h11), (generate_http2, parse_with_h2)]
)
async def test_http_parser_matches_reference_parser(
    request: pytest.FixtureRequest,
    generate: Callable[[Random], bytes],
    parse_with_reference: Callable[[bytes], Requests],
) -> None:
    random = Random(request.config.getoption("--fuzz-seed"))
    compared = accepted_by_reference = 0
    cases = CASES_FACTOR * request.config.getoption("--fuzz-cases")
    for _ in range(cases):
        data = generate(random)
        expected = parse_with_reference(data)
        for parts in ([data], split(data, random)):
            actual = await parse_with_server(parts)
            for key in actual.keys() & expected.keys():
                assert actual[key] == expected[key], parts
                compared += 1
            accepted_by_reference += len(expected)
    assert compared > max(cases, 0.8 * accepted_by_reference), "too few requests were accepted by both parsers"


@pytest.mark.parametrize(
    "fields",
    [
        [("content-length", "0"), ("content-length", "3")],
        [("content-length", "3"), ("content-length", "0")],
        [("host", "b"), ("host", "a")],
    ],
)
async def test_an_http2_request_with_conflicting_headers_is_rejected(fields: list[tuple[str, str]]) -> None:
    for body in (b"", b"abc"):
        end = http_wire.Frame(http_wire.DATA, http_wire.END_STREAM, 1, body).encode()
        assert not await parse_with_server([http_wire.HTTP2_START + http_wire.request_frame(1, *fields, flags=0) + end])


@pytest.mark.parametrize(("name", "accepted"), [("a", True), ("A", False), ("connection", False)])
async def test_an_http2_request_with_a_malformed_trailer_is_rejected(name: str, accepted: bool) -> None:
    flags = http_wire.END_STREAM | http_wire.END_HEADERS
    trailer = http_wire.Frame(http_wire.HEADERS, flags, 1, hpack.Encoder().encode([(name, "b")])).encode()
    data = http_wire.HTTP2_START + http_wire.request_frame(1, flags=0) + trailer
    assert bool(await parse_with_server([data])) is accepted
