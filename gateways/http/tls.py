"""TLS for the client ports, on pyOpenSSL.

Python's `ssl` module cannot request a client certificate without verifying it. The `cert` auth method needs that: it
verifies the certificate against its roles at login, and any other request is authenticated by its token.
"""

import contextlib
import math
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from OpenSSL import SSL, crypto

from holdfast.common.file_copies import FileCopies, copy_files
from holdfast.gateways.http.settings import CIPHER_SUITES, ListenerSettings

HANDSHAKE_RECORD = 0x16
"""The first byte that a TLS client sends."""

CHAIN_LENGTH_MAX = 10
"""The number of a client's certificates that are passed on to the application."""

TICKET_KEY_LIFETIME_S = 3600
"""How long a key encrypts and decrypts session tickets. Every client does a full handshake at least this often."""

QUICK_REPLY_BYTES = 256
"""This many bytes after a client's hello are cheap to process, because no costly certificate fits in them."""

_ELLIPTIC_CURVE_KEYS = (ec.EllipticCurvePublicKey, ed25519.Ed25519PublicKey)
_VERSIONS = {"tls12": SSL.TLS1_2_VERSION, "tls13": SSL.TLS1_3_VERSION}
_RECORD_BYTES = 16 * 1024
_RECORD_HEADER_BYTES = 5
_RECORD_OVERHEAD_BYTES = 64


class TlsError(Exception):
    """The peer violated the TLS protocol, or the handshake failed."""


class Context:
    """The TLS configuration of a listener. A new instance resumes no session of an earlier one.

    Only TLS 1.3 clients without a certificate get session tickets. A ticket would let a client skip the proof that it
    has its key, and omits its intermediate certificates. In TLS 1.2, a ticket key would decrypt recorded traffic.

    signs_quickly: whether the server's key is one whose signatures take microseconds, unlike an RSA key.
    """

    def __init__(self, settings: ListenerSettings, cert_file: Path, key_file: Path, files: FileCopies) -> None:
        """Raises OSError if a certificate or the key is unusable."""
        self._settings = settings
        self._identity = identity = _configure(settings)
        identity.set_options(SSL.OP_NO_TICKET)
        identity.set_alpn_select_callback(_select_protocol)
        try:
            with files.as_path(cert_file) as chain, files.as_path(key_file) as key:
                identity.use_certificate_chain_file(chain)
                identity.use_privatekey_file(key)
            identity.check_privatekey()
        except (SSL.Error, OSError) as error:
            raise OSError(f"the certificate {cert_file} and the key {key_file} cannot be used: {error}") from error
        if settings.tls_require_and_verify_client_cert:
            _require_client_certificate(identity, settings.tls_client_ca_file, files)
        self.signs_quickly = _has_elliptic_curve_key(identity)
        self._tickets = identity
        self._rotate_at = math.inf if settings.tls_require_and_verify_client_cert else -math.inf

    def select(self, now: float) -> SSL.Context:
        """Return the OpenSSL context for a new connection. now: a monotonic time in seconds.

        OpenSSL generates a context's ticket keys when it is created, and pyOpenSSL cannot replace them. So a connection
        starts on a short-lived context for those keys, and then switches to the one with the listener's certificate.
        """
        if now >= self._rotate_at:
            self._tickets = _configure(self._settings)
            _add_placeholder_identity(self._tickets)
            self._rotate_at = now + TICKET_KEY_LIFETIME_S
            self._tickets.set_timeout(TICKET_KEY_LIFETIME_S)
            self._tickets.set_tlsext_servername_callback(partial(_on_client_hello, self._identity))
        return self._tickets


def create_context(settings: ListenerSettings, cert_file: Path, key_file: Path) -> Context:
    """Create the TLS configuration of a listener. Raises OSError if a certificate or the key is unusable."""
    return Context(settings, cert_file, key_file, FileCopies((cert_file, key_file, settings.tls_client_ca_file)))


def reload_context(settings: ListenerSettings, cert_file: Path, key_file: Path) -> Context:
    """Like `create_context`, but raise TimeoutError if a file hangs."""
    return Context(settings, cert_file, key_file, copy_files(cert_file, key_file, settings.tls_client_ca_file))


def _configure(settings: ListenerSettings) -> SSL.Context:
    context = SSL.Context(SSL.TLS_SERVER_METHOD)
    context.set_min_proto_version(_VERSIONS[settings.tls_min_version])
    context.set_max_proto_version(_VERSIONS[settings.tls_max_version])
    context.set_cipher_list(":".join(CIPHER_SUITES[name] for name in settings.cipher_suites).encode())
    context.set_options(SSL.OP_NO_RENEGOTIATION | SSL.OP_NO_COMPRESSION)
    context.set_session_cache_mode(SSL.SESS_CACHE_OFF)
    context.set_session_id(b"holdfast")
    context.set_mode(SSL.MODE_RELEASE_BUFFERS)
    if not settings.tls_disable_client_certs and not settings.tls_require_and_verify_client_cert:
        context.set_verify(SSL.VERIFY_PEER, _accept_certificate)  # OpenSSL still verifies that the client has the key
    return context


def _add_placeholder_identity(context: SSL.Context) -> None:
    """Add a certificate that no client sees. Without one, OpenSSL rejects a client whose ticket is unknown."""
    key = ed25519.Ed25519PrivateKey.generate()
    name = x509.Name.from_rfc4514_string("CN=placeholder")
    epoch = datetime.fromtimestamp(0, UTC)
    context.use_certificate(x509.CertificateBuilder(name, name, key.public_key(), 1, epoch, epoch).sign(key, None))
    context.use_privatekey(key)


def _on_client_hello(identity: SSL.Context, connection: SSL.Connection) -> None:
    """Present the server's certificate. OpenSSL calls this even if the client names no server."""
    connection.set_context(identity)
    if connection.get_protocol_version() != SSL.TLS1_3_VERSION:
        connection.set_options(SSL.OP_NO_TICKET)


def _accept_certificate(connection: SSL.Connection, *_: object) -> bool:
    connection.set_options(SSL.OP_NO_TICKET)
    return True


def _has_elliptic_curve_key(context: SSL.Context) -> bool:
    try:
        certificate = SSL.Connection(context).get_certificate(as_cryptography=True)
        return certificate is not None and isinstance(certificate.public_key(), _ELLIPTIC_CURVE_KEYS)
    except ValueError, x509.InvalidVersion, UnsupportedAlgorithm:
        return False


def _require_client_certificate(context: SSL.Context, ca_file: str, files: FileCopies) -> None:
    try:
        with files.as_path(ca_file) as path:
            context.load_verify_locations(path)
    except (SSL.Error, OSError) as error:
        raise OSError(f"the client CA file {ca_file} cannot be used: {error}") from error
    store = context.get_cert_store()
    assert store is not None
    store.set_flags(crypto.X509StoreFlags.PARTIAL_CHAIN)  # the file may hold an intermediate CA without its root
    context.set_verify(SSL.VERIFY_PEER | SSL.VERIFY_FAIL_IF_NO_PEER_CERT)


def _select_protocol(_: SSL.Connection, offered: Sequence[bytes]) -> Any:
    return next((name for name in (b"h2", b"http/1.1") if name in offered), SSL.NO_OVERLAPPING_PROTOCOLS)


def _measure_hello(data: bytes) -> int:
    """Return where the first record ends, or the first handshake message if that is earlier. Return 0 if unknown."""
    if len(data) < 9:
        return 0
    return _RECORD_HEADER_BYTES + min(int.from_bytes(data[3:5]), 4 + int.from_bytes(data[6:9]))


class TlsSession:
    """The server side of one TLS connection. It transforms bytes and does no I/O.

    ended: whether the client has sent its closing alert.
    """

    __slots__ = ("_context", "_quick_range", "_received", "_record_remaining", "_record_start", "_ssl", "ended")

    def __init__(self, context: Context, first_bytes: bytes, now: float) -> None:
        """first_bytes: the start of the client's hello, which is only inspected. now: a monotonic time in seconds."""
        self._context = context.select(now)  # its callback must outlive the switch to another context
        self._ssl = SSL.Connection(self._context)
        self._ssl.set_accept_state()
        self.ended = False
        self._record_start = b""
        self._record_remaining = self._received = 0
        hello_bytes = _measure_hello(first_bytes)
        self._quick_range = range(0 if context.signs_quickly else hello_bytes, hello_bytes + QUICK_REPLY_BYTES)
        """The positions in the client's bytes that cannot cause a slow public-key operation."""

    def advance_handshake_quickly(self, received: bytes) -> tuple[bool, bytes]:
        """Process the handshake bytes that are certain to be cheap. Raises TlsError.

        Return whether the handshake is complete, and the bytes that remain for `advance_handshake`.
        """
        if self._received not in self._quick_range:
            return False, received
        size = self._quick_range.stop - self._received
        if not self.advance_handshake(received[:size]):
            return False, received[size:]
        if len(received) > size:
            self._receive(received[size:])
        return True, b""

    def advance_handshake(self, received: bytes) -> bool:
        """Process handshake bytes, and return whether the handshake is complete. Raises TlsError."""
        self._received += len(received)
        self._receive(received)
        try:
            self._ssl.do_handshake()
        except SSL.WantReadError:
            return False
        except SSL.Error as error:
            raise TlsError(str(error)) from None
        return True

    def _receive(self, received: bytes) -> None:
        self._count_records(received)
        self._ssl.bio_write(received)

    def has_negotiated_http2(self) -> bool:
        """Return whether ALPN selected HTTP/2."""
        return self._ssl.get_alpn_proto_negotiated() == b"h2"

    def get_client_certificates(self) -> tuple[str, ...]:
        """Return the client's unverified certificate chain in PEM, leaf first. It need not be strict DER."""
        leaf = self._ssl.get_peer_certificate()
        if leaf is None:
            return ()
        chain = [leaf, *(self._ssl.get_peer_cert_chain() or ())]
        return tuple(crypto.dump_certificate(crypto.FILETYPE_PEM, each).decode() for each in chain[:CHAIN_LENGTH_MAX])

    def decrypt(self, received: bytes) -> bytes:
        """Return the plaintext of all complete records. Raises TlsError.

        Call this with no bytes after the handshake, because the last handshake step may have received more records.
        """
        ssl = self._ssl
        parts = []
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
        position = self._record_remaining
        count = int(self._record_remaining > 0)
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
