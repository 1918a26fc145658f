"""HTTP/2 responses are parsed however frames and the stream are split, and flow control is respected."""

import select
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Thread

import hpack
from hypothesis import given, settings
from hypothesis import strategies as st
from support.pytest_plugins.examples import examples

from holdfast.benchmarks.wire.contract import Call, WireResponse
from holdfast.benchmarks.wire.http2 import Http2Connection

CALL = Call(b"/holdfast.v1.KvService/Get", ((b"x-holdfast-token", b"t"),), b"body", lambda _: "")
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, WINDOW_UPDATE = 0, 1, 8
END_STREAM, END_HEADERS = 1, 4


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


@contextmanager
def connected() -> Iterator[tuple[Http2Connection, socket.socket]]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        connection = Http2Connection(f"127.0.0.1:{server.getsockname()[1]}", None)
        peer, _ = server.accept()
        with peer:
            peer.settimeout(10)
            peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            yield connection, peer
        connection.close()


def read_frames(
    peer: socket.socket, enough: Callable[[list[tuple[int, int, int, bytes]]], bool]
) -> list[tuple[int, int, int, bytes]]:
    """Parse the client's frames into type, flags, stream and payload."""
    data, frames = b"", []
    while not enough(frames):
        data += peer.recv(1 << 16)
        while len(data) >= 9 and len(data) >= (end := 9 + int.from_bytes(data[:3])):
            frames.append((data[3], data[4], int.from_bytes(data[5:9]), data[9:end]))
            data = data[end:]
    return frames


def received(connection: Http2Connection, count: int) -> list[tuple[int, WireResponse]]:
    answers: list[tuple[int, WireResponse]] = []
    while len(answers) < count:
        answers += connection.receive()
    return answers


@settings(max_examples=examples(40))
@given(st.lists(st.binary(max_size=50), min_size=1, max_size=4), st.sampled_from([0, 5, 14]), st.integers(1, 40))
def test_grpc_response_is_complete_with_status(parts: list[bytes], status: int, cut: int) -> None:
    with connected() as (connection, peer):
        numbers = [connection.send(CALL), connection.send(CALL)]
        connection.flush()
        encoder = hpack.Encoder()
        encoder.header_table_size = 0
        head = encoder.encode([(":status", "200"), ("content-type", "application/grpc")])
        trailers = encoder.encode([("grpc-status", str(status)), ("grpc-message", "no%20luck")])
        told = b"".join(
            frame(HEADERS, END_HEADERS, number, head)
            + b"".join(frame(DATA, 0, number, part) for part in parts)
            + frame(HEADERS, END_HEADERS | END_STREAM, number, trailers)
            for number in numbers
        )
        pieces = [told[at : at + cut] for at in range(0, len(told), cut)]
        sender = Thread(target=lambda: [peer.sendall(piece) for piece in pieces])
        sender.start()
        answers = received(connection, 2)
        sender.join()
    failure = f"gRPC status {status}: no luck" if status else ""
    assert answers == [(number, WireResponse(failure, b"".join(parts), status == 14)) for number in numbers]


def test_sender_respects_flow_control_window() -> None:
    """A server grants 65,535 bytes at first."""
    body = bytes(30_000)
    with connected() as (connection, peer):
        assert peer.recv(len(PREFACE), socket.MSG_WAITALL) == PREFACE
        for _ in range(3):
            connection.send(Call(CALL.path, CALL.headers, body, CALL.wrong))
        connection.flush()

        def bodies(frames: list[tuple[int, int, int, bytes]]) -> int:
            return sum(len(payload) for kind, _, _, payload in frames if kind == DATA)

        def streams(frames: list[tuple[int, int, int, bytes]]) -> int:
            return sum(kind == HEADERS for kind, *_ in frames)

        first = read_frames(peer, lambda frames: streams(frames) == 3 and bodies(frames) >= 60_000)
        assert bodies(first) == 60_000
        peer.sendall(frame(WINDOW_UPDATE, 0, 0, struct.pack(">L", 60_000)))
        select.select([connection], [], [])
        connection.receive()
        connection.flush()
        assert bodies(read_frames(peer, lambda frames: bodies(frames) >= 30_000)) == 30_000
