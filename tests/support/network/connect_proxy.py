"""An HTTP proxy on loopback that serves CONNECT, for names that only it knows."""

import contextlib
import http.client
import selectors
import socket
import socketserver
import threading
from collections.abc import Iterator

SILENT = 0
"""In place of a port: the connection is never established."""


class ConnectProxy(socketserver.ThreadingTCPServer):
    """routes: the loopback port for each `host:port`. Other targets get status 403."""

    daemon_threads = True

    def __init__(self, routes: dict[str, int]) -> None:
        super().__init__(("127.0.0.1", 0), _Tunnel)
        self.routes = routes
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.targets: list[str] = []
        self.authorizations: set[str | None] = set()


class _Tunnel(socketserver.StreamRequestHandler):
    server: ConnectProxy

    def handle(self) -> None:
        with contextlib.suppress(OSError, IndexError):
            target = self.rfile.readline().split()[1].decode()
            self.server.authorizations.add(http.client.parse_headers(self.rfile)["Proxy-Authorization"])
            self.server.targets.append(target)
            port = self.server.routes.get(target)
            if port is None:
                self.wfile.write(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")
            elif port == SILENT:
                self.rfile.read()
            else:
                self._relay(port)

    def _relay(self, port: int) -> None:
        with socket.create_connection(("127.0.0.1", port)) as server, selectors.DefaultSelector() as selector:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            selector.register(server, selectors.EVENT_READ, self.connection)
            selector.register(self.connection, selectors.EVENT_READ, server)
            while True:
                ready, _ = selector.select()[0]
                if not (data := ready.fileobj.recv(65536)):
                    return
                ready.data.sendall(data)


@contextlib.contextmanager
def connect_proxy(routes: dict[str, int]) -> Iterator[ConnectProxy]:
    with ConnectProxy(routes) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
