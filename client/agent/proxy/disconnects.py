"""Notices that a client has left while its stream is silent, when no failing write can show that.

The stream would otherwise keep a thread of the agent, and one of the node's limited streams, for hours.
"""

import selectors
import socket
import threading
from collections.abc import Callable
from typing import Self

SILENCE_S = 2.0
"""How long a stream must be silent before the check, so that a half-closed client can finish a steady download."""


class DisconnectWatch:
    """Within its context, calls `interrupt` if the stream is silent and the client has closed the connection.

    Any input counts as a close, because TLS sends an alert first, and only the serving thread may decrypt it.
    """

    def __init__(self, client: socket.socket, interrupt: Callable[[], None] | None) -> None:
        self._client = client
        self._interrupt = interrupt
        self._pieces = 0
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    def note_progress(self) -> None:
        """Record that the client was sent a piece."""
        self._pieces += 1

    def _watch(self) -> None:
        seen = 0
        while self._interrupt is not None and not self._ended.wait(SILENCE_S):
            if self._pieces == seen and _has_input(self._client):
                self._interrupt()
                return
            seen = self._pieces


def _has_input(client: socket.socket) -> bool:
    with selectors.DefaultSelector() as selector:
        selector.register(client, selectors.EVENT_READ)
        return bool(selector.select(0))
