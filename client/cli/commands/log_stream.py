"""Receives the lines of `sys/monitor`."""

from __future__ import annotations

import http.client
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from urllib.parse import urlencode

from holdfast.client.cli.commands.http_stream import HttpStream, open_stream, open_stream_at
from holdfast.client.config import ClientConfig

_REOPEN_AFTER_S = 0.5


def follow_log(config: ClientConfig, level: str, log_format: str, warn: Callable[[str], None]) -> Iterator[str]:
    """Yield the log lines of the first node that is available. Always ends with a HoldfastError.

    A stream ends without a reason. A new request to the same node either continues it or returns the reason.
    """
    path = f"/v1/sys/monitor?{urlencode({'log_level': level, 'log_format': log_format})}"
    with ExitStack() as stack:
        stream = open_stream(config, path, stack)
        while True:
            yield from _read_lines(stream)
            stack.close()
            time.sleep(_REOPEN_AFTER_S)
            stream = open_stream_at(config, stream.target, path, stack)
            warn("the log stream was interrupted, so lines may be missing.")


def _read_lines(stream: HttpStream) -> Iterator[str]:
    with suppress(OSError, http.client.HTTPException):
        stream.connection.settimeout(None)  # a log can be silent for days
        stream.connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        while (line := stream.response.readline()).endswith(b"\n"):
            yield line[:-1].decode(errors="replace")
