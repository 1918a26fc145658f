"""Checks how each outbound TLS client handles valid and invalid certificates on loopback."""

import contextlib
import ipaddress
import os
import socket
import ssl
import tempfile
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest import mock

import ldap3
from cryptography import x509
from support.inputs.client_certificates import Authority, CertificateWithKey

from holdfast.audit_devices.common.options import tls_context
from holdfast.auth.common import http_client, ldap_search
from holdfast.cluster.seal.providers.azurekeyvault import AzureKeyVaultProvider
from holdfast.cluster.seal.providers.contract import Binding
from holdfast.cluster.seal.providers.credentials import AzureKeyVaultCredentials, TransitCredentials
from holdfast.cluster.seal.providers.transit import TransitProvider
from holdfast.core.plugin.helpers import http_json as web
from holdfast.core.plugin.helpers.ldap import LdapEndpoint, open_connection
from holdfast.core.plugin.side_effects import NothingDone
from holdfast.server.snapshots import s3
from holdfast.server.snapshots.snapshot_config import S3Settings

_BINDING = Binding(cluster_id="cluster", name="provider", type="test")
_START_TLS_SUCCESS = bytes.fromhex("78070a010004000400")
"""An LDAP ExtendedResponse with the result `success` (RFC 4511, 4.12)."""


@dataclass(frozen=True)
class Case:
    """A server's certificate and the CA that the client trusts. reason: in the error; "" if it must be accepted."""

    certificate: CertificateWithKey
    trusted: str
    reason: str = ""
    cipher: str = ""
    """If set, the server offers only this suite of TLS 1.2."""


def cases() -> dict[str, Case]:
    root = Authority()  # has no key usage, like a CA from a plain `openssl req -x509`
    intermediate = Authority("Intermediate", above=root)
    old = Authority(now=datetime.now(UTC) - timedelta(days=100))
    here, elsewhere = ([x509.IPAddress(ipaddress.ip_address(host))] for host in ("127.0.0.1", "127.0.0.2"))
    return {
        "IP address under a CA without key usage": Case(root.issue(names=here), root.pem),
        "intermediate CA as trust anchor": Case(intermediate.issue(names=here), intermediate.pem),
        "only a CBC suite with SHA-1": Case(root.issue(names=here), root.pem, cipher="ECDHE-ECDSA-AES128-SHA"),
        "another CA": Case(Authority("Other").issue(names=here), root.pem, "self-signed certificate in"),
        "another address": Case(root.issue(names=elsewhere), root.pem, "IP address mismatch"),
        "expired": Case(old.issue(names=here), old.pem, "certificate has expired"),
    }


def _private_file(beside: Path, text: str) -> str:
    path = beside.with_name("secret")
    path.touch(0o600)
    path.write_text(text)
    return str(path)


def _engine(port: int, ca: Path) -> None:
    until = mock.Mock(remaining_s=lambda: 60.0)
    web.Server("the server", f"https://127.0.0.1:{port}", ca.read_text()).ask("GET", "/", until=until)


def _auth_method(port: int, ca: Path) -> None:
    http_client.fetch("the server", f"https://127.0.0.1:{port}/", ca.read_text())


def _ldaps_login(port: int, ca: Path) -> None:
    directory = ldap_search.Directory(url=f"ldaps://127.0.0.1:{port}", certificate=ca.read_text(), userdn="dc=example")
    ldap_search.authenticate_user(directory, "ada", "password")


def _ldap_start_tls(port: int, ca: Path) -> None:
    place = LdapEndpoint(url=f"ldap://127.0.0.1:{port}", starttls=True, certificate=ca.read_text())
    connection = ldap3.Connection(ldap3.Server(place.url, get_info=ldap3.NONE), raise_exceptions=True)
    try:
        open_connection(connection, place)
        connection.bind()
    finally:
        if connection.socket is not None:
            connection.socket.close()


def _audit_device(port: int, ca: Path) -> None:
    with (
        socket.create_connection(("127.0.0.1", port)) as plain,
        tls_context(str(ca)).wrap_socket(plain, server_hostname="127.0.0.1") as secure,
    ):
        secure.sendall(b"entry")
        secure.recv(1)


def _transit_seal(port: int, ca: Path) -> None:
    TransitProvider(
        address=f"https://127.0.0.1:{port}",
        mount="transit",
        key="key",
        namespace="",
        credentials=TransitCredentials(token_file=_private_file(ca, "token"), ca_file=str(ca)),
    ).wrap(b"key", _BINDING)


def _azure_seal(port: int, ca: Path) -> None:
    address = f"https://127.0.0.1:{port}"
    credentials = AzureKeyVaultCredentials(
        tenant_id="t", client_id="c", secret_file=_private_file(ca, "secret"), authority=address, ca_file=str(ca)
    )
    AzureKeyVaultProvider(vault=address, key="key", credentials=credentials).wrap(b"key", _BINDING)


def _s3(port: int, ca: Path) -> None:
    settings = S3Settings(endpoint=f"https://127.0.0.1:{port}", region="us-east-1", path_style=True, ca_file=str(ca))
    keys = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_EC2_METADATA_DISABLED": "true"}
    with (
        mock.patch.dict(os.environ, keys),
        mock.patch("boto3.DEFAULT_SESSION", None),
        mock.patch.object(s3, "ATTEMPTS", 0),
    ):
        s3.S3Target("bucket", "", settings).stored("cluster")


CLIENTS: dict[str, Callable[[int, Path], None]] = {
    client.__name__.removeprefix("_"): client
    for client in (_engine, _auth_method, _ldaps_login, _ldap_start_tls, _audit_device, _transit_seal, _azure_seal, _s3)
}

_OTHER_REASONS = {
    # botocore creates its own context, which is the same on every Python version.
    ("s3", "intermediate CA as trust anchor"): "unable to get",
    ("s3", "another address"): "host name mismatch",
}


@contextlib.contextmanager
def _server(case: Case, folder: Path, *, start_tls: bool) -> Iterator[tuple[int, threading.Event]]:
    """Yields its port and an event that is set when a client sends data after the handshake."""
    (folder / "server.pem").write_text("".join(case.certificate.chain) + case.certificate.key_pem)
    context, reached = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), threading.Event()
    context.load_cert_chain(folder / "server.pem")
    if case.cipher:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(case.cipher)

    def serve() -> None:
        while True:
            try:
                plain = listener.accept()[0]
            except OSError:
                return
            with contextlib.suppress(OSError), plain:
                plain.settimeout(60)
                if start_tls:
                    request = plain.recv(4096)
                    body = request[2 : 4 + request[3]] + _START_TLS_SUCCESS  # with the request's message id
                    plain.sendall(bytes([0x30, len(body)]) + body)
                with context.wrap_socket(plain, server_side=True) as secure:
                    if secure.recv(4096):
                        reached.set()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield listener.getsockname()[1], reached
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def deviations(client: str) -> list[str]:
    """The cases in which a client does not accept a good certificate, or reject a bad one with the reason."""
    found = []
    for name, case in cases().items():
        message = ""
        with tempfile.TemporaryDirectory() as folder:
            ca = Path(folder, "ca.pem")
            ca.write_text(case.trusted)
            with _server(case, Path(folder), start_tls=client == "ldap_start_tls") as (port, reached):
                try:
                    CLIENTS[client](port, ca)
                except Exception as error:  # noqa: BLE001  (the server never responds, so every client fails)
                    message = str(error.error if isinstance(error, NothingDone) else error)
        reason = _OTHER_REASONS.get((client, name), case.reason)
        if reached.is_set() != (not reason) or reason not in message:
            found.append(f"{client}, {name}: {'accepted' if reached.is_set() else 'rejected'} with {message!r}")
    return found
