"""TLS handshakes: which sessions are resumed, and which steps run on the event loop."""

import asyncio
import contextlib
import ssl
import time
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.inputs.client_certificates import Authority, CertificateWithKey, certificate_of
from support.inputs.foreign_x509 import KEY_PEM, FixedEncoder

from holdfast.gateways.http import handshakes, tls
from holdfast.gateways.http.settings import ListenerSettings

VERSIONS = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)


class Handshake(NamedTuple):
    """slow_steps: for each flight of the client, whether a part of it was left to a thread."""

    session: ssl.SSLSession | None
    resumed: bool
    certificates: tuple[str, ...]
    slow_steps: list[bool]


def server_context(folder: Path, pem: str = "", **settings: Any) -> tls.Context:
    held, file = Authority().issue("localhost"), folder / "server.pem"
    file.write_text(pem or held.pem + held.key_pem)
    return tls.create_context(ListenerSettings(bind="", **settings), file, file)


def client_context(
    folder: Path, version: ssl.TLSVersion = VERSIONS[1], held: CertificateWithKey | None = None
) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, version
    if held is not None:
        (file := folder / "client.pem").write_text("".join(held.chain) + held.key_pem)
        context.load_cert_chain(file)
    return context


def shake_hands(
    server: tls.Context, client: ssl.SSLContext, earlier: Handshake | None = None, now: float = 0.0
) -> Handshake:
    """Connect in memory, offering the session of an earlier handshake, and exchange a request and a response."""
    incoming, outgoing, request = ssl.MemoryBIO(), ssl.MemoryBIO(), b"x" * 2000
    link = client.wrap_bio(incoming, outgoing, session=earlier and earlier.session)
    session, complete, sent, slow_steps = None, False, 0, []
    while not complete:
        with contextlib.suppress(ssl.SSLWantReadError):
            sent = link.write(request)
        flight = outgoing.read()
        session = session or tls.TlsSession(server, flight, now)
        complete, rest = session.advance_handshake_quickly(flight)
        slow_steps.append(bool(rest))
        complete = complete or (bool(rest) and session.advance_handshake(rest))
        incoming.write(session.take_output())
    assert session is not None
    link.write(request[sent:] + b"end")
    assert session.decrypt(b"") + session.decrypt(outgoing.read()) == request + b"end"
    incoming.write(session.encrypt(b"response"))
    assert link.read() == b"response"
    return Handshake(link.session, bool(link.session_reused), session.get_client_certificates(), slow_steps)


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("has_certificate", [False, True])
@pytest.mark.parametrize("requests_certificate", [False, True])
def test_only_tls_1_3_sessions_without_a_certificate_are_resumed(
    tmp_path: Path, version: ssl.TLSVersion, has_certificate: bool, requests_certificate: bool
) -> None:
    held = Authority("Intermediate", above=Authority()).issue()
    server = server_context(tmp_path, tls_disable_client_certs=not requests_certificate)
    client = client_context(tmp_path, version, held if has_certificate else None)
    second = shake_hands(server, client, shake_hands(server, client))
    assert second.certificates == (held.chain if has_certificate and requests_certificate else ())
    assert second.resumed is (version is ssl.TLSVersion.TLSv1_3 and not second.certificates)


@pytest.mark.parametrize("version", VERSIONS)
def test_a_listener_that_requires_certificates_resumes_no_session(tmp_path: Path, version: ssl.TLSVersion) -> None:
    authority = Authority()
    (ca_file := tmp_path / "ca.pem").write_text(authority.pem)
    server = server_context(tmp_path, tls_require_and_verify_client_cert=True, tls_client_ca_file=str(ca_file))
    client = client_context(tmp_path, version, authority.issue())
    assert not shake_hands(server, client, shake_hands(server, client)).resumed


def test_a_reload_invalidates_tickets(tmp_path: Path) -> None:
    client = client_context(tmp_path)
    first = shake_hands(server_context(tmp_path), client)
    assert not shake_hands(server_context(tmp_path, (tmp_path / "server.pem").read_text()), client, first).resumed


def test_key_rotation_invalidates_renewed_tickets_and_reads_no_file(tmp_path: Path) -> None:
    server, client, lifetime_s = server_context(tmp_path), client_context(tmp_path), tls.TICKET_KEY_LIFETIME_S
    (tmp_path / "server.pem").unlink()
    last = shake_hands(server, client)
    for now, resumed in ((lifetime_s - 1, True), (lifetime_s, False), (lifetime_s + 1, True)):
        last = shake_hands(server, client, last, now)
        assert last.resumed is resumed


@pytest.mark.parametrize("version", VERSIONS)
def test_only_rsa_signatures_and_client_certificates_need_a_thread(tmp_path: Path, version: ssl.TLSVersion) -> None:
    key = rsa.generate_private_key(65537, 2048)
    rsa_pem = certificate_of(key) + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    anonymous, certified = client_context(tmp_path, version), client_context(tmp_path, version, Authority().issue())
    for client in (anonymous, certified):
        client.set_ecdh_curve("prime256v1")  # a machine's configuration may prefer a group that needs a second hello
    assert shake_hands(server_context(tmp_path), anonymous).slow_steps == [False, False]
    assert shake_hands(server_context(tmp_path), certified).slow_steps == [False, True]
    assert shake_hands(server_context(tmp_path, rsa_pem), anonymous).slow_steps == [True, False]


async def test_other_callbacks_run_between_the_steps_of_many_handshakes() -> None:
    loop, order, done = asyncio.get_running_loop(), [], asyncio.Event()
    queue = handshakes.Handshakes(loop)

    def use_whole_turn() -> None:
        deadline = time.perf_counter() + handshakes.TURN_S
        while time.perf_counter() <= deadline:
            pass
        order.append("step")

    for step in (use_whole_turn, use_whole_turn, done.set):
        queue.run_soon(step)
    loop.call_soon(order.append, "other")
    await done.wait()
    queue.stop()
    assert order == ["step", "other", "step"]


def test_a_client_certificate_that_is_not_strict_der_is_passed_on_unchanged(tmp_path: Path) -> None:
    certificate = ssl.DER_cert_to_PEM_cert(FixedEncoder("ampersand", "unsorted", "explicit_false").ca())
    (tmp_path / "client.pem").write_text(certificate + KEY_PEM)
    client = client_context(tmp_path)
    client.load_cert_chain(tmp_path / "client.pem")
    assert shake_hands(server_context(tmp_path), client).certificates == (certificate,)
