"""Peer authentication: mutual TLS 1.3 with certificates from the cluster CA, identified by their common name.

Host names are not checked, because a member is identified by its key and not by its address. Both ends check the common
name instead, before any frame is parsed.
"""

import asyncio
import enum
import hashlib
import ssl
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from holdfast.cluster.peer.frames import CALL_FRAME_BYTES_MAX, RAFT_FRAME_BYTES_MAX
from holdfast.common.certificates.x509_loading import load_pem_certificate, load_pem_certificates
from holdfast.common.file_copies import FileCopies
from holdfast.common.network.errors import LookupFailed, failed_step
from holdfast.proto.errors import FailedPrecondition

REMOTE_NAME = "remote.holdfast"
"""The server name (SNI) with which nodes of another cluster select the TLS context that trusts their CAs."""

PREVIOUS_RAFT_PROTOCOL = "holdfast-raft/2"
"""The newest Raft protocol that the previous release offers. Earlier releases lack it, and so get no Raft session."""


class Kind(enum.Enum):
    """The type of a session; the value is its ALPN protocol (RFC 7301).

    REMOTE carries calls from other clusters, and JOIN carries calls from nodes that ask to become members.
    """

    RAFT = "holdfast-raft/3"
    """The same as the previous protocol. Each release has its own name, so that the next one can fence older nodes."""
    CALL = "holdfast-call/1"
    REMOTE = "holdfast-remote/1"
    JOIN = "holdfast-join/1"

    @property
    def protocols(self) -> list[str]:
        """The ALPN protocols for a session of this kind, the preferred one first."""
        return [self.value, PREVIOUS_RAFT_PROTOCOL] if self is Kind.RAFT else [self.value]

    @property
    def server_name(self) -> str:
        """The server name that the dialling end sends; empty between members."""
        return REMOTE_NAME if self is Kind.REMOTE else ""

    @property
    def frame_bytes_max(self) -> int:
        """The longest payload of a frame on a session of this kind."""
        return RAFT_FRAME_BYTES_MAX if self is Kind.RAFT else CALL_FRAME_BYTES_MAX


@dataclass(frozen=True)
class PeerTls:
    """PEM files: this node's certificate chain, its unencrypted private key, and the cluster CA."""

    cert_file: Path
    key_file: Path
    ca_file: Path

    @property
    def paths(self) -> tuple[Path, Path, Path]:
        """All three files."""
        return self.cert_file, self.key_file, self.ca_file


@dataclass(frozen=True)
class Contexts:
    """The TLS contexts from one load of the files. `not_after_s` is the certificate's expiry, as Unix time.

    A client that sends REMOTE_NAME gets a context that trusts only the CAs of other clusters.

    trust_anchors: the fingerprints of the CAs that authenticate members.
    """

    server: ssl.SSLContext
    clients: dict[Kind, ssl.SSLContext]
    not_after_s: float
    trust_anchors: frozenset[str] = frozenset()


def load_contexts(tls: PeerTls, node_id: str, authorities: str = "", files: FileCopies | None = None) -> Contexts:
    """Load the TLS files. `authorities` holds the PEM CA certificates of other clusters whose nodes may call.

    files: their contents; by default they are read now, which blocks.
    Raise FailedPrecondition if a file is unusable or the certificate is not for `node_id`.
    """
    files = files or FileCopies(tls.paths)
    try:
        own = load_pem_certificate(files.read(tls.cert_file))
    except OSError as error:
        raise FailedPrecondition(f"The certificate {tls.cert_file} cannot be read: {error.strerror}.") from None
    except ValueError:
        raise FailedPrecondition(f"{tls.cert_file} is not a PEM certificate.") from None
    names = [name.value for name in own.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    if names != [node_id]:
        raise FailedPrecondition(
            f"The certificate {tls.cert_file} was issued to {names!r}, but this node is {node_id!r}. Its"
            " common name must be the node id: issue a certificate for this node, or correct node_id."
        )
    server = _context(ssl.PROTOCOL_TLS_SERVER, tls, files)
    server.num_tickets = 0  # a resumed session could outlive its certificate
    members = (Kind.RAFT, Kind.CALL, Kind.JOIN)
    server.set_alpn_protocols([protocol for kind in members for protocol in kind.protocols])
    remote = _context(ssl.PROTOCOL_TLS_SERVER, tls, files, authorities) if authorities else None
    if remote is not None:
        remote.set_alpn_protocols([Kind.REMOTE.value])

    def choose(session: ssl.SSLObject, name: str | None, _context: ssl.SSLContext) -> int | None:
        if name == REMOTE_NAME:
            if remote is None:
                return ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
            session.context = remote
        return None

    server.sni_callback = choose
    clients = {kind: _context(ssl.PROTOCOL_TLS_CLIENT, tls, files) for kind in members}
    for kind, context in clients.items():
        context.set_alpn_protocols(kind.protocols)
    anchors = fingerprints(certificates(files.read(tls.ca_file)))
    return Contexts(server, clients, own.not_valid_after_utc.timestamp(), anchors)


def remote_contexts(tls: PeerTls, authorities: str, files: FileCopies) -> Contexts:
    """Return the contexts for dialling a cluster with the CAs `authorities` (PEM). Raises FailedPrecondition."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT, tls, files, authorities)
    context.set_alpn_protocols([Kind.REMOTE.value])
    return Contexts(context, {Kind.REMOTE: context}, 0.0)


def _context(protocol: int, tls: PeerTls, files: FileCopies, authorities: str = "") -> ssl.SSLContext:
    """Create a context that trusts the cluster CA, or instead the PEM `authorities` if they are given."""
    context = ssl.SSLContext(protocol)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_3
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    try:
        with files.as_path(tls.cert_file) as cert_file, files.as_path(tls.key_file) as key_file:
            context.load_cert_chain(cert_file, key_file, password=_no_password)
    except ssl.SSLError as error:
        raise FailedPrecondition(
            f"{tls.key_file} is not the unencrypted private key of {tls.cert_file} ({error.reason})."
        ) from None
    except OSError as error:
        raise FailedPrecondition(f"The private key {tls.key_file} cannot be read: {error.strerror}.") from None
    try:
        if authorities:
            context.load_verify_locations(cadata=authorities)
        else:
            with files.as_path(tls.ca_file) as ca_file:
                context.load_verify_locations(cafile=ca_file)
    except ssl.SSLError as error:
        raise FailedPrecondition(f"{tls.ca_file} holds no PEM certificate of a CA ({error.reason}).") from None
    except OSError as error:
        raise FailedPrecondition(f"The CA certificate {tls.ca_file} cannot be read: {error.strerror}.") from None
    return context


def _no_password() -> str:
    return ""  # otherwise OpenSSL would prompt on the terminal


def identity(transport: asyncio.Transport) -> tuple[str, Kind | None]:
    """Return the peer's node id (empty unless its certificate has exactly one common name) and the ALPN kind."""
    certificate: dict[str, Any] = transport.get_extra_info("peercert") or {}
    names = [value for part in certificate.get("subject", ()) for key, value in part if key == "commonName"]
    chosen = transport.get_extra_info("ssl_object").selected_alpn_protocol()
    kind = next((kind for kind in Kind if chosen in kind.protocols), None)
    return (names[0] if len(names) == 1 else ""), kind


def fingerprint(certificate: bytes) -> str:
    """Return the first 32 hex digits of the SHA-256 of a DER certificate."""
    return hashlib.sha256(certificate).hexdigest()[:32]


def of_other_cluster(transport: asyncio.Transport) -> str:
    """Return the suffix "@PEER@ANCHOR" for the name of a caller from another cluster.

    PEER and ANCHOR are the fingerprints of the caller's certificate and of its CA. They distinguish the caller from
    nodes with the same name in other clusters.
    """
    certificate = transport.get_extra_info("ssl_object").getpeercert(binary_form=True)
    return f"@{fingerprint(certificate)}@{trust_anchor(transport)}"


def trust_anchor(transport: asyncio.Transport) -> str:
    """Return the fingerprint of the CA that verified the peer's certificate."""
    return fingerprint(transport.get_extra_info("ssl_object").get_verified_chain()[-1])


def certificates(content: bytes) -> str:
    """Return only the certificates of a PEM file. Raise FailedPrecondition if there are none.

    Comments in any encoding and a byte-order mark are dropped: OpenSSL accepts them in a file, but not in a string.
    """
    try:
        parsed = load_pem_certificates(content)
    except ValueError:
        raise FailedPrecondition("the CA bundle for a cluster's nodes holds no PEM certificate") from None
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in parsed)


@lru_cache(maxsize=64)
def fingerprints(authorities: str) -> frozenset[str]:
    """Return the fingerprints of PEM certificates, in the form used to name the CA of a caller from another cluster."""
    parsed = load_pem_certificates(authorities)
    return frozenset(fingerprint(certificate.public_bytes(Encoding.DER)) for certificate in parsed)


def ca_names(authorities: bytes) -> list[str]:
    """Return the common name and the start of the fingerprint of each PEM certificate, for display."""
    names = []
    for certificate in load_pem_certificates(authorities):
        common_names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        name = str(common_names[0].value) if common_names else certificate.subject.rfc4514_string()
        names.append(f"{name} ({fingerprint(certificate.public_bytes(Encoding.DER))[:8]})")
    return names


def describe(error: BaseException | None) -> tuple[str, str]:
    """Return why a connection failed: a cause usable as a metric label, and a detail for the log."""
    if error is None:
        return "closed_by_peer", ""
    if isinstance(error, ssl.SSLCertVerificationError):
        return "certificate", error.verify_message
    if isinstance(error, ssl.SSLError):
        reason = error.reason or "unknown"
        return ("refused_by_peer" if "ALERT" in reason else "tls"), reason
    if isinstance(error, LookupFailed):
        return "name_lookup", error.detail
    if isinstance(error, TimeoutError):
        return "timeout", failed_step(error) or "connected, but the peer did not respond"
    if isinstance(error, ConnectionRefusedError):
        return "connection_refused", ""
    if isinstance(error, OSError):
        return "connection_lost", error.strerror or type(error).__name__
    return "failed", type(error).__name__
