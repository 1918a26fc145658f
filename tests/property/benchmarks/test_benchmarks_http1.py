"""HTTP/1.1 responses are parsed however the stream is split."""

import socket
from threading import Thread

from hypothesis import given, settings
from hypothesis import strategies as st
from support.pytest_plugins.examples import examples

from holdfast.benchmarks.wire.contract import Call, WireResponse
from holdfast.benchmarks.wire.http1 import Http1Connection

CALL = Call(b"/v1/x", ((b"x-vault-token", b"t"),), b"", lambda _: "", method=b"GET")


def told(body: bytes, chunks: int) -> bytes:
    """Encode a response with this body and number of chunks; 0 uses Content-Length."""
    if not chunks:
        return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
    size = max(1, -(-len(body) // chunks))
    parts = [body[at : at + size] for at in range(0, len(body), size)]
    coded = b"".join(b"%x\r\n%b\r\n" % (len(part), part) for part in parts)
    return b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + coded + b"0\r\n\r\n"


@settings(max_examples=examples(50))
@given(st.binary(max_size=300), st.integers(0, 5), st.lists(st.integers(1, 60), max_size=6))
def test_response_is_delivered_complete_and_once(body: bytes, chunks: int, cuts: list[int]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        connection = Http1Connection(f"127.0.0.1:{server.getsockname()[1]}", None)
        peer, _ = server.accept()
        with peer:
            peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            number = connection.send(CALL)
            assert connection.flush()
            assert peer.recv(4096).startswith(b"GET /v1/x HTTP/1.1\r\n")
            answer = told(body, chunks)
            sender = Thread(target=_send, args=(peer, answer, cuts))
            sender.start()
            answers: list[tuple[int, WireResponse]] = []
            while not answers:
                answers += connection.receive()
            sender.join()
            assert answers == [(number, WireResponse("", body))]
        connection.close()


def _send(peer: socket.socket, answer: bytes, cuts: list[int]) -> None:
    for size in cuts:
        peer.sendall(answer[:size])
        answer = answer[size:]
    peer.sendall(answer)
