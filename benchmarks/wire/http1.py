"""An HTTP/1.1 client for the load generator: keep-alive connections with one request at a time."""

import ssl

from holdfast.benchmarks.wire.contract import Call, ConnectionLost, WireResponse
from holdfast.benchmarks.wire.tls import TlsStream

_AGAIN = {b"429", b"503", b"504"}
_END = b"\r\n\r\n"


class Http1Connection:
    concurrency_max = 1

    def __init__(self, address: str, tls: ssl.SSLContext | None) -> None:
        self._host = address.encode()
        self._stream = TlsStream(address, tls)
        self._in = b""
        self._number = 0

    def open(self) -> None:
        self._stream.open()

    def fileno(self) -> int:
        return self._stream.fileno()

    def close(self) -> None:
        self._stream.close()

    def send(self, call: Call) -> int:
        lines = [b"%b %b HTTP/1.1" % (call.method, call.path)]
        if not call.headers or call.headers[0][0] != b"host":  # a signed request starts with its own host header
            lines.append(b"host: " + self._host)
        lines += [b"%b: %b" % header for header in call.headers]
        if call.body:
            lines.append(b"content-length: %d" % len(call.body))
        self._stream.write(b"\r\n".join(lines) + _END + call.body)
        self._number += 1
        return self._number

    def flush(self) -> bool:
        return self._stream.flush()

    def receive(self) -> list[tuple[int, WireResponse]]:
        self._in += self._stream.read()
        head, mark, rest = self._in.partition(_END)
        if not mark:
            return []
        status, *lines = head.split(b"\r\n")
        headers = {name.lower(): value.strip() for name, _, value in (line.partition(b":") for line in lines)}
        body = _chunks(rest) if headers.get(b"transfer-encoding") == b"chunked" else _counted(rest, headers)
        if body is None:
            return []
        self._in = b""  # no pipelining, so no data can follow
        code = status.split()[1]
        return [
            (
                self._number,
                WireResponse("" if code[:1] == b"2" else f"HTTP status {code.decode()}", body, code in _AGAIN),
            )
        ]


def _counted(rest: bytes, headers: dict[bytes, bytes]) -> bytes | None:
    """Return a body delimited by Content-Length, or None if it is incomplete."""
    length = int(headers.get(b"content-length", b"0"))
    return rest[:length] if len(rest) >= length else None


def _chunks(rest: bytes) -> bytes | None:
    """Return a chunked body, or None if it is incomplete."""
    parts: list[bytes] = []
    while True:
        size, mark, rest = rest.partition(b"\r\n")
        if not mark:
            return None
        try:
            length = int(size.partition(b";")[0], 16)
        except ValueError:
            raise ConnectionLost("invalid chunk size") from None
        if len(rest) < length + 2:
            return None
        if not length:
            return b"".join(parts)
        parts.append(rest[:length])
        rest = rest[length + 2 :]
