"""TLS for the client ports, on pyOpenSSL.

Python's `ssl` module cannot request a client certificate without verifying it. The `cert` auth method needs that: it
verifies the certificate against its roles at login, and any other request is authenticated by its token.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from OpenSSL import SSL, crypto

from holdfast.gateways.http.settings import CIPHER_SUITES, ListenerSettings

HANDSHAKE_RECORD = 0x16
"""The first byte that a TLS client sends."""

CHAIN_LENGTH_MAX = 10
"""The number of a client's certificates that are passed on to the application."""

_VERSIONS = {"tls12": SSL.TLS1_2_VERSION, "tls13": SSL.TLS1_3_VERSION}
_RECORD_BYTES = 16 * 1024
_RECORD_HEADER_BYTES = 5
_RECORD_OVERHEAD_BYTES = 64

Context = SSL.Context


class TlsError(Exception):
    """The peer violated the TLS protocol, or the handshake failed."""


def create_context(settings: ListenerSettings, cert_file: Path, key_file: Path) -> Context:
    """Create the TLS configuration of a listener. Raises OSError if a certificate or the key is unusable."""
    context = SSL.Context(SSL.TLS_SERVER_METHOD)
    context.set_min_proto_version(_VERSIONS[settings.tls_min_version])
    context.set_max_proto_version(_VERSIONS[settings.tls_max_version])
    context.set_cipher_list(":".join(CIPHER_SUITES[name] for name in settings.cipher_suites).encode())
    # No session resumption: a resumed session lacks the client's intermediate certificates, which a login needs.
    context.set_options(SSL.OP_NO_TICKET | SSL.OP_NO_RENEGOTIATION | SSL.OP_NO_COMPRESSION)
    context.set_session_cache_mode(SSL.SESS_CACHE_OFF)
    context.set_session_id(b"holdfast")
    context.set_mode(SSL.MODE_RELEASE_BUFFERS)
    context.set_alpn_select_callback(_select_protocol)
    try:
        context.use_certificate_chain_file(str(cert_file))
        context.use_privatekey_file(str(key_file))
        context.check_privatekey()
    except SSL.Error as error:
        raise OSError(f"the certificate {cert_file} and the key {key_file} cannot be used: {error}") from error
    if settings.tls_require_and_verify_client_cert:
        _require_client_certificate(context, settings.tls_client_ca_file)
    elif not settings.tls_disable_client_certs:
        context.set_verify(SSL.VERIFY_PEER, lambda *_: True)  # OpenSSL still verifies that the client has the key
    return context


def _require_client_certificate(context: Context, ca_file: str) -> None:
    try:
        context.load_verify_locations(ca_file)
    except SSL.Error as error:
        raise OSError(f"the client CA file {ca_file} cannot be used: {error}") from error
    store = context.get_cert_store()
    assert store is not None
    store.set_flags(crypto.X509StoreFlags.PARTIAL_CHAIN)  # the file may hold an intermediate CA without its root
    context.set_verify(SSL.VERIFY_PEER | SSL.VERIFY_FAIL_IF_NO_PEER_CERT)


def _select_protocol(_: SSL.Connection, offered: Sequence[bytes]) -> Any:
    return next((name for name in (b"h2", b"http/1.1") if name in offered), SSL.NO_OVERLAPPING_PROTOCOLS)


class TlsSession:
    """The server side of one TLS connection. It transforms bytes and does no I/O.

    ended: whether the client has sent its closing alert.
    """

    __slots__ = ("_record_remaining", "_record_start", "_ssl", "ended")

    def __init__(self, context: Context) -> None:
        self._ssl = SSL.Connection(context)
        self._ssl.set_accept_state()
        self.ended = False
        self._record_start = b""
        self._record_remaining = 0

    def advance_handshake(self, received: bytes) -> bool:
        """Process handshake bytes, and return whether the handshake is complete. Raises TlsError."""
        self._count_records(received)
        self._ssl.bio_write(received)
        try:
            self._ssl.do_handshake()
        except SSL.WantReadError:
            return False
        except SSL.Error as error:
            raise TlsError(str(error)) from None
        return True

    def has_negotiated_http2(self) -> bool:
        """Return whether ALPN selected HTTP/2."""
        return self._ssl.get_alpn_proto_negotiated() == b"h2"

    def get_client_certificates(self) -> tuple[str, ...]:
        """Return the client's unverified certificate chain in PEM, leaf first. A malformed chain counts as none."""
        try:
            leaf = self._ssl.get_peer_certificate(as_cryptography=True)
            if leaf is None:
                return ()
            chain = [leaf, *(self._ssl.get_peer_cert_chain(as_cryptography=True) or ())]
        except (ValueError, x509.InvalidVersion):
            return ()
        return tuple(certificate.public_bytes(Encoding.PEM).decode() for certificate in chain[:CHAIN_LENGTH_MAX])

    def decrypt(self, received: bytes) -> bytes:
        """Return the plaintext of all complete records. Raises TlsError.

        Call this with no bytes after the handshake, because the last handshake step may have received more records.
        """
        ssl, parts = self._ssl, []
        try:
            if received:
                ssl.bio_write(received)
                if self._count_records(received) == 1:  # saves the read that would only report the end of the input
                    return ssl.recv(_RECORD_BYTES)
            while True:
                parts.append(ssl.recv(_RECORD_BYTES))
        except SSL.WantReadError:
            pass
        except SSL.ZeroReturnError:
            self.ended = True
        except SSL.Error as error:
            raise TlsError(str(error)) from None
        return b"".join(parts)

    def _count_records(self, received: bytes) -> int:
        """Follow the record boundaries, and return how many records begin or continue in `received`."""
        data = self._record_start + received
        position, count = self._record_remaining, int(self._record_remaining > 0)
        while position + _RECORD_HEADER_BYTES <= len(data):
            position += _RECORD_HEADER_BYTES + (data[position + 3] << 8 | data[position + 4])
            count += 1
        self._record_start = data[position:]
        self._record_remaining = position - len(data) if position > len(data) else 0
        return count

    def encrypt(self, plaintext: bytes) -> bytes:
        """Return the records to send. Raises TlsError."""
        try:
            if (sent := self._ssl.send(plaintext)) < len(plaintext):
                self._ssl.sendall(memoryview(plaintext)[sent:])
        except SSL.Error as error:
            raise TlsError(str(error)) from None
        return self.take_output(len(plaintext) + _RECORD_OVERHEAD_BYTES * (1 + len(plaintext) // _RECORD_BYTES))

    def shut_down(self) -> bytes:
        """Return the closing alert to send."""
        with contextlib.suppress(SSL.Error):
            self._ssl.shutdown()
        return self.take_output()

    def take_output(self, expected_bytes: int = _RECORD_BYTES) -> bytes:
        """Return the bytes that are waiting to be sent."""
        output = b""
        try:
            while len(part := self._ssl.bio_read(expected_bytes)) == expected_bytes:
                output += part
        except SSL.WantReadError:
            return output
        return output + part
