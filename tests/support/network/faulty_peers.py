"""Loopback peers that fail in the ways in which a dependency can."""

import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

FAULTS = ("refuses", "drops", "silent", "trickles")

HTTP_PREAMBLE = b"HTTP/1.1 200 OK\r\nX-Endless: "


@contextmanager
def faulty_peer(fault: str, preamble: bytes = HTTP_PREAMBLE) -> Iterator[int]:
    """Yield the port of a TCP peer. preamble: the beginning of a long response, which grows by a byte a second."""
    with ExitStack() as stack:
        listener = stack.enter_context(socket.socket())
        listener.bind(("127.0.0.1", 0))
        if fault == "drops":  # the kernel ignores connection attempts while the accept queue is full
            listener.listen(0)
            stack.enter_context(socket.create_connection(listener.getsockname()))
        elif fault != "refuses":
            listener.listen(1024)
        if fault == "trickles":
            stop = threading.Event()
            thread = threading.Thread(target=_trickle, args=(listener, preamble, stop))
            thread.start()
            stack.callback(thread.join)
            stack.callback(stop.set)
        yield listener.getsockname()[1]


def _trickle(listener: socket.socket, preamble: bytes, stop: threading.Event) -> None:
    listener.setblocking(False)
    clients = []
    with ExitStack() as stack:
        while not stop.wait(1):
            with suppress(OSError):
                while True:
                    clients.append(stack.enter_context(listener.accept()[0]))
                    clients[-1].sendall(preamble)
            for client in clients:
                with suppress(OSError):
                    client.sendall(b"a")


@contextmanager
def failing_ldap_peer(result_code: int) -> Iterator[int]:
    """Yield the port of a peer that responds to a short LDAP bind request with an error."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            request = self.request.recv(4096)
            message_id = request[2 : 4 + request[3]]
            body = message_id + b"\x61\x07\x0a\x01%c\x04\x00\x04\x00" % result_code
            self.request.sendall(b"\x30%c%b" % (len(body), body))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
            thread.join()


@contextmanager
def faulty_udp_peer(fault: str) -> Iterator[int]:
    """Yield the port of a UDP peer. Dropping and silence look the same, and a trickle consists of invalid datagrams."""
    stop = threading.Event()

    def trickle() -> None:
        clients = set()
        while not stop.wait(1):
            with suppress(BlockingIOError):
                clients.add(peer.recvfrom(4096, socket.MSG_DONTWAIT)[1])
            for client in clients:
                peer.sendto(b"a", client)

    with ExitStack() as stack:
        peer = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        peer.bind(("127.0.0.1", 0))
        if fault == "refuses":  # a connected socket matches no other sender, so the kernel reports a closed port
            peer.connect(peer.getsockname())
        if fault == "trickles":
            thread = threading.Thread(target=trickle)
            thread.start()
            stack.callback(thread.join)
            stack.callback(stop.set)
        yield peer.getsockname()[1]
