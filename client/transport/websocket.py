"""The frames of a WebSocket client that only receives (RFC 6455).

`websockets` would become a dependency of every application that uses the SDK. It also needs four times the CPU time
for a message, and 10 ms to import.
"""

import io
import secrets
from collections.abc import Callable, Iterator

MESSAGE_BYTES_MAX = 1024 * 1024

_FINAL = 0x80
_MASKED = 0x80
_OPCODE = 0x0F
_CLOSE = 8
_PING = 9
_PONG = 10
_CONTROL_BYTES_MAX = 125
_LENGTH_BYTES = {126: 2, 127: 8}


class Closed(Exception):
    """The server has sent a close frame."""

    def __init__(self, code: int, reason: str) -> None:
        super().__init__(reason)
        self.code = code
        self.reason = reason


def read_messages(stream: io.BufferedIOBase, send: Callable[[bytes], object]) -> Iterator[bytes]:
    """Yield messages, and respond to pings. Always ends with Closed or OSError."""
    message = b""
    while True:
        flags, short_length = _read(stream, 2)
        opcode = flags & _OPCODE
        length = short_length
        if short_length in _LENGTH_BYTES:
            length = int.from_bytes(_read(stream, _LENGTH_BYTES[short_length]))
        length_max = _CONTROL_BYTES_MAX if opcode >= _CLOSE else MESSAGE_BYTES_MAX - len(message)
        if short_length & _MASKED or length > length_max:
            raise ConnectionError("the server sent an invalid frame")
        payload = _read(stream, length)
        if opcode == _CLOSE:
            raise Closed(int.from_bytes(payload[:2]), payload[2:].decode(errors="replace"))
        if opcode == _PING:
            send(_encode_pong(payload))
        elif opcode != _PONG:
            message += payload
            if flags & _FINAL:
                yield message
                message = b""


def _read(stream: io.BufferedIOBase, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise ConnectionError("the connection was closed")
    return data


def _encode_pong(payload: bytes) -> bytes:
    mask = secrets.token_bytes(4)
    masked = bytes(byte ^ mask[index % len(mask)] for index, byte in enumerate(payload))
    return bytes((_FINAL | _PONG, _MASKED | len(payload))) + mask + masked
