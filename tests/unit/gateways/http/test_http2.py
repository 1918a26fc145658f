"""HTTP/2 and HPACK: flow control, shutdown, and the known denial-of-service attacks."""

import asyncio
import math
import struct
from collections.abc import AsyncIterator

import hpack
import pytest
from google.protobuf.empty_pb2 import Empty
from hypothesis import given
from hypothesis import strategies as st
from support.node.gateway import Meter
from support.node.http_wire import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    HTTP2_START,
    PING,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    Frame,
    connect,
    echo,
    request_frame,
)

from holdfast.cluster.runtime import Runtime
from holdfast.gateways.asgi import Receive, Scope, Send
from holdfast.gateways.common.call import Call
from holdfast.gateways.common.interceptor import Entry, Interceptor
from holdfast.gateways.common.limits import STREAMS_PER_CONNECTION_MAX
from holdfast.gateways.grpc.gateway import GrpcGateway
from holdfast.gateways.grpc.rpc import Rpc
from holdfast.gateways.http import header_compression
from holdfast.gateways.http.connection import TURN_BYTES
from holdfast.gateways.http.exchange import send_error
from holdfast.gateways.http.http2 import CONNECTION_WINDOW, FRAME_BYTES_MAX, STREAM_WINDOW

PROTOCOL_ERROR, FLOW_CONTROL_ERROR, REFUSED_STREAM, CANCEL, ENHANCE_YOUR_CALM = 1, 3, 7, 8, 11

FIELDS = st.lists(st.tuples(st.sampled_from([b"a", b"te", b"x-long" * 30]), st.binary(max_size=300).map(bytes.strip)))


def cancel_frame(stream: int) -> bytes:
    return Frame(RST_STREAM, 0, stream, CANCEL.to_bytes(4)).encode()


async def wait_forever(scope: Scope, receive: Receive, send: Send) -> None:
    await asyncio.Event().wait()


async def download(scope: Scope, receive: Receive, send: Send) -> None:
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": bytes(1_000_000)})


@given(st.lists(st.tuples(FIELDS, st.booleans(), st.sampled_from([0, 100, 4096])), max_size=4))
def test_header_compression_agrees_with_the_hpack_package(blocks: list[tuple[list, bool, int]]) -> None:
    encoder, decoder = hpack.Encoder(), header_compression.Decoder()
    for fields, huffman, table_bytes in blocks:
        encoder.header_table_size = table_bytes
        assert decoder.decode(encoder.encode(fields, huffman=huffman))[0] == fields
        assert hpack.Decoder(2**30).decode(header_compression.encode(fields), raw=True) == fields


async def test_a_cached_header_block_is_decoded_again_after_the_table_has_changed() -> None:
    async with connect() as wire:
        await wire.send(HTTP2_START)
        newest_entry = b"\x83\x86\xbe"
        blocks = (b"\x83\x86\x44\x02/a", newest_entry, newest_entry, b"\x83\x86\x44\x02/b", newest_entry)
        for index, block in enumerate(blocks):
            await wire.send(Frame(HEADERS, END_HEADERS | END_STREAM, 2 * index + 1, block).encode())
        assert [frame.payload.split()[2] for frame in wire.take_frames(DATA)] == [b"/a", b"/a", b"/a", b"/b", b"/b"]


async def test_streams_that_are_reset_immediately_never_reach_the_application() -> None:
    started = []

    async def count(scope: Scope, receive: Receive, send: Send) -> None:
        started.append(scope)

    head = request_frame(1)[9:]
    flood = (Frame(HEADERS, END_HEADERS, stream, head).encode() + cancel_frame(stream) for stream in range(1, 3000, 2))
    async with connect(count) as wire:
        await wire.send(HTTP2_START + b"".join(flood))
        assert (started, wire.connection.server.tasks) == ([], set())


async def test_a_reset_stream_counts_against_the_limit_until_its_task_has_ended() -> None:
    cleaned_up = asyncio.Event()

    async def end_slowly(scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await cleaned_up.wait()

    streams, head = range(1, 2 * STREAMS_PER_CONNECTION_MAX, 2), request_frame(1)[9:]
    async with connect(end_slowly) as wire:
        await wire.send(HTTP2_START + b"".join(Frame(HEADERS, END_HEADERS, id_, head).encode() for id_ in streams))
        await wire.send(b"".join(map(cancel_frame, streams)) + request_frame(9999))
        assert [(frame.stream, frame.code) for frame in wire.take_frames(RST_STREAM)] == [(9999, REFUSED_STREAM)]
        cleaned_up.set()


@pytest.mark.parametrize("payload", [b"", b"\x82" * 1000])
async def test_a_continuation_flood_ends_the_connection(payload: bytes) -> None:
    async with connect() as wire:
        await wire.send(HTTP2_START + Frame(HEADERS, 0, 1).encode() + Frame(CONTINUATION, 0, 1, payload).encode() * 40)
        assert [frame.code for frame in wire.take_frames(GOAWAY)] == [ENHANCE_YOUR_CALM]
        assert wire.ended


@pytest.mark.parametrize("frame", [Frame(PING, 0, 0, bytes(8)), Frame(SETTINGS, 0, 0)])
async def test_flood_with_unread_replies_causes_backpressure(frame: Frame) -> None:
    async with connect() as wire:
        wire.unread_max = TURN_BYTES
        await wire.send(HTTP2_START + request_frame(1))
        assert await wire.send(frame.encode() * 1_000_000) < 1_000_000
        assert len(wire.output) < 4 * TURN_BYTES
        wire.connection.check_deadlines(asyncio.get_running_loop().time() + 61)
        assert wire.aborted


async def test_a_flood_gets_a_bounded_share_of_each_event_loop_iteration() -> None:
    ping = Frame(PING, 0, 0, bytes(8)).encode()
    async with connect() as wire:
        wire.connection.data_received(HTTP2_START + ping * 15_000)
        wire.connection.flush()
        first_turn = len(wire.take_frames(PING))
        assert first_turn <= TURN_BYTES // len(ping)
        await wire.settle()
        assert first_turn + len(wire.take_frames(PING)) == 15_000
        assert wire.reading


async def test_an_hpack_bomb_is_rejected_and_the_connection_stays_usable() -> None:
    bomb = hpack.Encoder().encode([("a", "x" * 4000)]) + b"\xbe" * 10_000  # 40 MB when expanded
    async with connect() as wire:
        await wire.send(HTTP2_START + Frame(HEADERS, END_HEADERS | END_STREAM, 1, bomb).encode() + request_frame(3))
        statuses = [dict(hpack.Decoder().decode(frame.payload))[":status"] for frame in wire.take_frames(HEADERS)]
        assert statuses == ["431", "200"]


@pytest.mark.parametrize(
    "field",
    [
        ("content-length", "5"),
        ("content-length", "-1"),
        ("transfer-encoding", "chunked"),
        ("a", "b\r\nc: d"),
        ("A", "b"),
        (":path", "/other"),
        (":status", "200"),
        ("host", "other"),
    ],
)
async def test_a_malformed_request_is_reset_without_a_response(field: tuple[str, str]) -> None:
    async with connect() as wire:
        await wire.send(HTTP2_START + request_frame(1, field))
        assert [frame.code for frame in wire.take_frames(HEADERS, RST_STREAM)] == [PROTOCOL_ERROR]


async def test_flow_control_window_violation_is_rejected() -> None:
    def fill(stream: int, size: int) -> bytes:
        data = Frame(DATA, 0, stream, bytes(FRAME_BYTES_MAX)).encode()
        return request_frame(stream, flags=0) + data * (size // FRAME_BYTES_MAX)

    async with connect(wait_forever) as wire:
        await wire.send(HTTP2_START + fill(1, STREAM_WINDOW + FRAME_BYTES_MAX))
        assert [frame.code for frame in wire.take_frames(RST_STREAM, GOAWAY)] == [FLOW_CONTROL_ERROR]
        await wire.send(b"".join(fill(3 + 2 * n, STREAM_WINDOW) for n in range(CONNECTION_WINDOW // STREAM_WINDOW)))
        assert not wire.ended, "the bytes of the reset stream were returned to the connection's window"
        await wire.send(fill(99, FRAME_BYTES_MAX))
        assert [frame.code for frame in wire.take_frames(RST_STREAM, GOAWAY)] == [FLOW_CONTROL_ERROR]
        assert wire.ended


async def test_response_respects_stream_and_connection_windows() -> None:
    async with connect(download) as wire:

        async def count_bytes_after(frames: bytes) -> int:
            await wire.send(frames)
            return sum(len(frame.payload) for frame in wire.take_frames(DATA))

        initial_window = Frame(SETTINGS, 0, 0, struct.pack(">HI", 4, 10)).encode()
        assert await count_bytes_after(HTTP2_START + initial_window + request_frame(1)) == 10
        assert await count_bytes_after(Frame(WINDOW_UPDATE, 0, 1, (10**6).to_bytes(4)).encode()) == 65_535 - 10
        assert await count_bytes_after(Frame(WINDOW_UPDATE, 0, 0, (10**6).to_bytes(4)).encode()) == 10**6 - 65_535


@pytest.mark.parametrize(("app", "flags"), [(download, END_STREAM), (echo, 0)])
async def test_a_stream_whose_client_neither_reads_nor_sends_is_cancelled(app, flags: int) -> None:
    async with connect(app, stall_s=0.0) as wire:
        await wire.send(HTTP2_START + request_frame(1, flags=flags))
        assert [frame.code for frame in wire.take_frames(RST_STREAM)] == [CANCEL]
        assert not wire.connection.server.tasks


@pytest.mark.parametrize(
    ("age_s_min", "paths", "moves"),
    [
        (0.0, ["/"], True),
        (3600.0, ["/"], False),
        (0.0, ["/v1/sys/seal-status"], True),
        (0.0, ["/v1/sys/unseal", "/v1/sys/seal-status", "/holdfast.v1.SysService/Unseal"], False),
        (0.0, ["/v1/sys/unseal", "/"], True),
    ],
)
async def test_unready_node_moves_a_client_unless_it_is_new_or_unsealing(
    monkeypatch: pytest.MonkeyPatch, age_s_min: float, paths: list[str], moves: bool
) -> None:
    monkeypatch.setattr("holdfast.gateways.http.http2.MOVE_AGE_S_MIN", age_s_min)
    async with connect() as wire:
        wire.connection.server.moves_clients = True
        await wire.send(HTTP2_START)
        for number, path in enumerate(paths):
            await wire.send(request_frame(2 * number + 1, path=path))
        assert [frame[0] for frame in wire.take_frames(HEADERS, GOAWAY)] == [HEADERS] * len(paths) + [GOAWAY] * moves


async def test_shutdown_serves_streams_in_flight() -> None:
    async with connect() as wire:
        await wire.send(HTTP2_START)
        wire.connection.shut_down()
        await wire.settle()
        _, ping = wire.take_frames(GOAWAY, PING)
        await wire.send(request_frame(1, flags=0) + ping._replace(flags=1).encode() + request_frame(3))
        goaway, refused = wire.take_frames(GOAWAY, RST_STREAM)
        assert (goaway.payload[:4], refused.stream, refused.code) == ((1).to_bytes(4), 3, REFUSED_STREAM)
        assert not wire.ended
        await wire.send(Frame(DATA, END_STREAM, 1, b"late").encode())
        assert wire.take_frames(DATA)[0].payload.endswith(b"late")
        assert wire.ended


@pytest.mark.parametrize(("delay_s", "resets"), [(3600.0, []), (0.0, [0])])
async def test_an_upload_in_transit_does_not_turn_an_early_response_into_a_stream_error(
    monkeypatch: pytest.MonkeyPatch, delay_s: float, resets: list[int]
) -> None:
    monkeypatch.setattr("holdfast.gateways.http.http2.UPLOAD_RESET_DELAY_S", delay_s)

    async def deny(scope: Scope, receive: Receive, send: Send) -> None:
        await send_error(send, 403, "permission denied")

    async with connect(deny) as wire:
        await wire.send(HTTP2_START + request_frame(1, flags=0))
        await wire.send(Frame(DATA, 0, 1, bytes(FRAME_BYTES_MAX)).encode() * (STREAM_WINDOW // FRAME_BYTES_MAX))
        _, *frames = wire.take_frames(RST_STREAM, WINDOW_UPDATE)
        assert [frame.code for frame in frames if frame.kind == RST_STREAM] == resets
        assert sum(frame.code for frame in frames if frame.kind == WINDOW_UPDATE) == STREAM_WINDOW


async def test_a_watch_buffers_nothing_that_its_client_sends_after_the_message() -> None:
    async def watch(message: Empty, call: Call) -> AsyncIterator[Empty]:
        yield message
        await asyncio.Event().wait()

    entry = Entry(name="Watch", stream_s=math.inf)
    rpc = Rpc(entry=entry, parse=Empty.FromString, handle=watch, client_streams=False, server_streams=True)
    async with connect(GrpcGateway(Interceptor(meter=Meter(), runtime=Runtime()), {"/": rpc})) as wire:
        await wire.send(HTTP2_START + request_frame(1, flags=0) + Frame(DATA, 0, 1, bytes(5)).encode())
        assert wire.take_frames(DATA)
        await wire.send(Frame(DATA, 0, 1, bytes(FRAME_BYTES_MAX)).encode() * 100)
        (stream,) = wire.connection._http._streams.values()
        assert (stream.buffered_bytes, stream.aborted) == (0, False)
