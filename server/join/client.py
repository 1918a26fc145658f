"""The new node's side of a join. Its private key is generated locally and never leaves the machine.

The CA fingerprint in the token authenticates the cluster. The first connection accepts any certificate and only fetches
the CA. If the fingerprint matches, a second connection trusts only that CA, verifies the host name and sends the
secret.
"""

import http.client
import json
import ssl
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from google.rpc import error_details_pb2  # type: ignore[import-untyped]
from grpc_status import rpc_status

from holdfast.common.certificates.x509_loading import has_signed, load_pem_certificate
from holdfast.common.file_kinds import exists
from holdfast.common.network.connect import open_socket, tls_handshake
from holdfast.common.network.libraries import grpc_target
from holdfast.common.tls import describe_failure
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    HoldfastError,
    Unavailable,
    Unimplemented,
    from_wire,
)
from holdfast.proto.v1 import join_pb2 as pb
from holdfast.proto.v1.join_pb2_grpc import JoinServiceStub
from holdfast.server.certificates.pki import new_key, write_new
from holdfast.server.config import parse_address
from holdfast.server.config_file import parse
from holdfast.server.join import join_token
from holdfast.server.join.fields import LOOPBACK_REMEDY, has_loopback_host
from holdfast.server.join.join_token import TLS_REQUIRED, JoinToken
from holdfast.server.settings.copies import apply_settings, format_document

CONNECT_S, CALL_S = 5.0, 30.0


class WrongCluster(FailedPrecondition):
    """The server's CA does not match the token: the connection is intercepted, or the CA was replaced."""


@dataclass(frozen=True)
class JoinSettings:
    """The settings of the joining node.

    bind: the host to listen on; defaults to the host of each address.
    folder: where the configuration and the certificates are written.
    """

    node_id: str
    folder: Path
    data_dir: Path
    cluster_address: str
    api_address: str
    bind: str = ""
    metrics_bind: str = ""

    @property
    def config_file(self) -> Path:
        """The path of the node's configuration file."""
        return self.folder / "node.yaml"

    @property
    def files(self) -> dict[str, Path]:
        """The files that a join writes."""
        return {
            "key": self.folder / f"{self.node_id}.key",
            "certificate": self.folder / f"{self.node_id}.crt",
            "ca": self.folder / "ca.crt",
            "config": self.config_file,
        }


def join(token: JoinToken, wanted: JoinSettings, *, say: Callable[[str], None]) -> int:
    """Redeem the token and write the node's files. Return the log index at which the node became a member.

    Raises AlreadyExists if a file exists (before contacting the cluster), ConfigError if the resulting node.yaml would
    be invalid, WrongCluster, Unavailable if no address responds, or the cluster's error.
    """
    for path in (*wanted.files.values(), wanted.data_dir / "journal"):
        if exists(path):
            raise AlreadyExists(f"{path} exists: use an empty folder, or move the files of the earlier node away")
    parse(yaml.safe_dump(_node_settings(wanted, "holdfast")), wanted.config_file)
    wanted.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    key = new_key()
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    write_new(wanted.files["key"], pem, mode=0o600)
    try:
        response = _redeem_anywhere(token, wanted, _request(key, wanted.node_id), say)
    except HoldfastError:
        wanted.files["key"].unlink()
        raise
    write_new(wanted.files["certificate"], response.certificate, mode=0o644)
    write_new(wanted.files["ca"], response.ca_certificate, mode=0o644)
    copied: dict[str, Any] = {}
    needs = apply_settings(response.settings, copied)
    text = format_document(_node_settings(wanted, response.cluster_name), copied)
    notice = ["Before you start this node:", *(f"- {need}" for need in needs)] if needs else []
    comment = "".join(f"# {line}\n" for line in "\n".join(notice).splitlines())
    write_new(wanted.config_file, (comment + text).encode(), mode=0o640)
    for line in notice:
        say(line)
    return response.index


def _request(key: ec.EllipticCurvePrivateKey, node_id: str) -> bytes:
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, node_id)])
    request = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    return request.public_bytes(serialization.Encoding.DER)


def _redeem_anywhere(
    token: JoinToken, wanted: JoinSettings, certificate_request: bytes, say: Callable[[str], None]
) -> pb.RedeemResponse:
    """Redeem the token at the first available address. An error about the token or the request is not retried."""
    last: HoldfastError | None = None
    for address in token.addresses:
        try:
            authority = authority_at(address, token.fingerprint)
            if not has_loopback_host(wanted.cluster_address):
                _check_reaches_leader(address, authority)
            return _redeem(address, authority, token, wanted, certificate_request)
        except (Unavailable, Unimplemented) as error:  # Unimplemented: the leader runs another version
            say(f"{address}: {error.message}")
            last = error
    assert last is not None, "a token names an address"
    if all(map(has_loopback_host, token.addresses)) and not has_loopback_host(wanted.cluster_address):
        raise Unavailable(
            f"{last.message}. The join token has only loopback addresses. {LOOPBACK_REMEDY}. Otherwise create a new"
            " token after the change"
        )
    raise last


def _check_reaches_leader(address: str, authority: bytes) -> None:
    """Raise FailedPrecondition if the leader advertises a loopback cluster address at which nothing listens here."""
    leader = _read_leader_address(address, authority)
    if not has_loopback_host(leader):
        return
    try:
        open_socket(*parse_address(leader), verified=False, timeout_s=CONNECT_S).close()
    except OSError:
        raise FailedPrecondition(
            f"this machine cannot reach the leader at the loopback address {leader}, so the join token was not used."
            f" {LOOPBACK_REMEDY}"
        ) from None


def _read_leader_address(address: str, authority: bytes) -> str:
    """Return the leader's cluster address, or "" if the node at an API address does not report it."""
    host, port = parse_address(address)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=authority.decode())
    connection = http.client.HTTPConnection(host, port)
    with suppress(OSError, ValueError, KeyError, http.client.HTTPException), closing(connection):
        with open_socket(host, port, verified=True, timeout_s=CONNECT_S) as stream, tls_handshake():
            connection.sock = context.wrap_socket(stream, server_hostname=host)
        connection.request("GET", "/v1/sys/leader")
        return str(json.load(connection.getresponse())["leader_cluster_address"]).removeprefix("https://")
    return ""


def authority_at(address: str, fingerprint: bytes) -> bytes:
    """Fetch the CA (PEM) that signed an address's certificate. Raises Unavailable, or WrongCluster if the fingerprint
    differs.
    """
    target, options = _locate(address)
    try:
        leaf_pem = _fetch_certificate(address)
    except (OSError, ValueError) as error:
        advice = f". If that node has tls_disable: {TLS_REQUIRED}" if isinstance(error, ssl.SSLError) else ""
        raise Unavailable(f"no TLS server responds at {address} ({describe_failure(error)}){advice}") from None
    leaf = load_pem_certificate(leaf_pem)
    # gRPC accepts the pinned leaf certificate as a root; the override satisfies host name verification.
    if names := _names(leaf):
        options["grpc.ssl_target_name_override"] = names[0]
    with grpc.secure_channel(target, grpc.ssl_channel_credentials(leaf_pem.encode()), [*options.items()]) as channel:
        response = _called(
            address, lambda: JoinServiceStub(channel).CaCertificate(pb.CaCertificateRequest(), timeout=CALL_S)
        )
    # This check gives a clear error. The address is authenticated by the second connection, which trusts only this CA.
    with suppress(ValueError, TypeError):
        authority = load_pem_certificate(response.certificate)
        if has_signed(authority, leaf) and join_token.fingerprint(authority) == fingerprint:
            return authority.public_bytes(serialization.Encoding.PEM)  # the response may hold further certificates
    raise WrongCluster(
        f"{address} does not belong to the cluster that created the join token: its certificate was not"
        " issued by the CA with the token's fingerprint. Nothing was sent. Either the connection is"
        " intercepted, or the cluster's CA was replaced: create a new token"
    )


def _locate(address: str) -> tuple[str, dict[str, str | int]]:
    try:
        target, naming = grpc_target(address, CONNECT_S)
    except (OSError, ValueError) as error:
        raise Unavailable(f"no TLS server responds at {address} ({describe_failure(error)})") from None
    # The certificate is fetched directly too, and a name in no_proxy would not match the numeric target.
    return target, {**naming, "grpc.enable_http_proxy": 0}


def _fetch_certificate(address: str) -> str:
    """Return a server's certificate in PEM, without verifying it."""
    host, port = parse_address(address)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    stream = open_socket(host, port, verified=False, timeout_s=CONNECT_S)
    with stream, tls_handshake(), context.wrap_socket(stream, server_hostname=host) as session:
        return ssl.DER_cert_to_PEM_cert(session.getpeercert(binary_form=True) or b"")


def _names(leaf: x509.Certificate) -> list[str]:
    try:
        alternatives = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return []
    return [name for name in alternatives.get_values_for_type(x509.DNSName) if not name.startswith("*")]


def _redeem(
    address: str, authority: bytes, token: JoinToken, wanted: JoinSettings, certificate_request: bytes
) -> pb.RedeemResponse:
    request = pb.RedeemRequest(
        secret=token.secret,
        node_id=wanted.node_id,
        certificate_request=certificate_request,
        cluster_address=wanted.cluster_address,
        api_address=wanted.api_address,
    )
    target, options = _locate(address)
    with grpc.secure_channel(target, grpc.ssl_channel_credentials(authority), [*options.items()]) as channel:
        try:
            grpc.channel_ready_future(channel).result(timeout=CONNECT_S)
        except grpc.FutureTimeoutError:
            raise Unavailable(f"{address} is unreachable, or its certificate does not match this address") from None
        return _called(address, lambda: JoinServiceStub(channel).Redeem(request, timeout=CALL_S))


def _called[R](address: str, call: Callable[[], R]) -> R:
    try:
        return call()
    except grpc.RpcError as failure:
        raise _meaning(address, failure) from None


def _meaning(address: str, failure: Any) -> HoldfastError:
    status = rpc_status.from_call(failure)
    for detail in () if status is None else status.details:
        if detail.Is(error_details_pb2.ErrorInfo.DESCRIPTOR):
            info = error_details_pb2.ErrorInfo()
            detail.Unpack(info)
            return from_wire(info.reason, status.message, details=dict(info.metadata))
    return Unavailable(f"the call to {address} failed ({failure.code().name})")


def _node_settings(wanted: JoinSettings, cluster_name: str) -> dict[str, Any]:
    """Return the node's own part of node.yaml. Certificate paths are relative to its folder."""

    def bind(address: str) -> str:
        host, port = parse_address(address)
        host = wanted.bind or host
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    tls = {"cert_file": f"{wanted.node_id}.crt", "key_file": f"{wanted.node_id}.key", "ca_file": "ca.crt"}
    document: dict[str, Any] = {
        "node_id": wanted.node_id,
        "cluster_name": cluster_name,
        "data_dir": str(wanted.data_dir.resolve()),
        "api": {"bind": bind(wanted.api_address), "advertise": wanted.api_address, "tls": dict(tls)},
        "cluster": {
            "bind": bind(wanted.cluster_address),
            "advertise": wanted.cluster_address,
            "tls": dict(tls),
            "initial_members": [],
        },
    }
    if wanted.metrics_bind:
        document["metrics"] = {"bind": wanted.metrics_bind}
    return document
