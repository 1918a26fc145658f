"""A non-blocking byte stream with optional TLS. Reads and writes also advance an unfinished handshake."""

import socket
import ssl
from pathlib import Path

from holdfast.benchmarks.wire.contract import ConnectionLost

_READ_BYTES = 1 << 18
_CONNECT_S = 30.0


def context(ca_file: Path | str | None, protocol: str) -> ssl.SSLContext:
    """Return a TLS context that trusts `ca_file` (or the system's CAs) and offers one ALPN protocol."""
    tls = ssl.create_default_context(cafile=str(ca_file) if ca_file else None)
    tls.set_alpn_protocols([protocol])
    return tls


class TlsStream:
    """A socket with a write buffer."""

    def __init__(self, address: str, tls: ssl.SSLContext | None) -> None:
        """Connect to `address`, in plaintext if `tls` is None."""
        host, _, port = address.rpartition(":")
        host = host.strip("[]")
        self._address = address
        try:
            self._socket = socket.create_connection((host, int(port)), timeout=_CONNECT_S)
        except OSError as error:
            raise self._lost(error) from error
        self._socket.setblocking(False)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._handshake_done = tls is None
        if tls is not None:
            self._socket = tls.wrap_socket(self._socket, server_hostname=host, do_handshake_on_connect=False)
        self._out = bytearray()

    def open(self) -> None:
        """Wait for the handshake."""
        self._socket.settimeout(_CONNECT_S)
        try:
            self._shake()
        except OSError as error:
            raise self._lost(error) from error
        self._socket.setblocking(False)

    def fileno(self) -> int:
        """Return the file descriptor, for `select`."""
        return self._socket.fileno()

    def write(self, data: bytes) -> None:
        """Buffer bytes for the next `flush`."""
        self._out += data

    def flush(self) -> bool:
        """Write as much as the socket accepts. Return False if the caller must call again once it is writable."""
        try:
            self._shake()
            while self._out:
                del self._out[: self._socket.send(self._out)]
        except ssl.SSLWantWriteError, BlockingIOError:
            return False
        except ssl.SSLWantReadError:
            return True  # the handshake is waiting for the peer; `read` continues it
        except OSError as error:
            raise self._lost(error) from error
        return True

    def read(self) -> bytes:
        """Return the bytes received so far, possibly none. Raises ConnectionLost at the end of the stream."""
        parts = []
        try:
            self._shake()
            while part := self._socket.recv(_READ_BYTES):
                parts.append(part)
            if not parts:
                raise ConnectionLost(f"{self._address} closed the connection")
        except ssl.SSLWantReadError, ssl.SSLWantWriteError, BlockingIOError:
            pass
        except OSError as error:
            raise self._lost(error) from error
        return b"".join(parts)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def _shake(self) -> None:
        """Advance the handshake. Raises SSLWantReadError or SSLWantWriteError if it would block."""
        if not self._handshake_done:
            assert isinstance(self._socket, ssl.SSLSocket)
            self._socket.do_handshake()
            self._handshake_done = True

    def _lost(self, error: OSError) -> ConnectionLost:
        return ConnectionLost(f"{self._address}: {error.strerror or error}")
