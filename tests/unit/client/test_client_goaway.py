"""A call on a connection that the server closes is resent only if the server says that it did not process the call."""

import asyncio
import contextlib
import struct

import hpack
import pytest

from holdfast.client import Client, ClientConfig, errors
from holdfast.gateways.http.http2 import PREFACE

HEADERS, SETTINGS, GOAWAY = 1, 4, 7
END_STREAM, END_HEADERS = 1, 4
PERMISSION_DENIED = [(":status", "200"), ("content-type", "application/grpc"), ("grpc-status", "7")]


def frame(kind: int, flags: int, stream_id: int, payload: bytes) -> bytes:
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream_id) + payload


async def next_call(reader: asyncio.StreamReader) -> int:
    """Return the stream ID of the next request."""
    while True:
        length_and_kind, _, stream_id = struct.unpack(">IBI", await reader.readexactly(9))
        await reader.readexactly(length_and_kind >> 8)
        if length_and_kind & 0xFF == HEADERS:
            return stream_id


@pytest.mark.parametrize(
    ("processed", "error", "calls"), [(False, errors.PermissionDenied, 2), (True, errors.OutcomeUnknown, 1)]
)
async def test_non_idempotent_call_is_retried_after_goaway(processed: bool, error: type, calls: int) -> None:
    received: list[int] = []
    connections: list[asyncio.Task] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Close the connection at the first call, and deny later ones."""
        connections.append(asyncio.current_task())
        with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            await reader.readexactly(len(PREFACE))
            writer.write(frame(SETTINGS, 0, 0, b""))
            received.append(stream_id := await next_call(reader))
            if len(received) == 1:
                writer.write(frame(GOAWAY, 0, 0, struct.pack(">II", stream_id if processed else 0, 0)))
                writer.write_eof()
            else:
                block = hpack.Encoder().encode(PERMISSION_DENIED)
                writer.write(frame(HEADERS, END_STREAM | END_HEADERS, stream_id, block))
            await reader.read()

    def seal(port: int) -> None:
        with Client(ClientConfig(addresses=(f"http://127.0.0.1:{port}",), token="t", max_retries=0)) as client:
            client.sys.seal()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        with pytest.raises(error):
            await asyncio.to_thread(seal, server.sockets[0].getsockname()[1])
        await asyncio.gather(*connections)
    assert len(received) == calls
