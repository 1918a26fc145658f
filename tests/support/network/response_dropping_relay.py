"""A TCP relay that starts to withhold responses, so that a request takes effect but is never acknowledged."""

import contextlib
import socket
import threading
from collections.abc import Callable


class ResponseDroppingRelay:
    """Listens on a free loopback port and forwards connections to `target_port`.

    silent: whether responses are withheld. The first response that arrives while `silenced()` is true sets it.
    sessions: the number of connections so far.
    """

    def __init__(self, target_port: int) -> None:
        self._target_port = target_port
        self.silenced: Callable[[], bool] = lambda: False
        self.silent = threading.Event()
        self.sessions = 0
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._sockets: list[socket.socket] = []
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            try:
                inbound, _ = self._listener.accept()
                outbound = socket.create_connection(("127.0.0.1", self._target_port))
            except OSError:
                return
            self._sockets += [inbound, outbound]
            self.sessions += 1
            for source, sink, answers in ((inbound, outbound, False), (outbound, inbound, True)):
                threading.Thread(target=self._pump, args=(source, sink, answers), daemon=True).start()

    def _pump(self, source: socket.socket, sink: socket.socket, answers: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if answers and (self.silent.is_set() or self.silenced()):
                    self.silent.set()
                    return
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        """Close all connections."""
        for sock in (self._listener, *self._sockets):
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
            sock.close()
