"""Which OCSP responses a certificate login trusts. test_logins.py also queries OpenSSL's responder."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from cryptography.x509.oid import ExtendedKeyUsageOID
from support.fakes.stub_http_server import stub_http_server
from support.inputs.client_certificates import DAY, Authority, CertificateWithKey
from support.node.core_node import CoreNode

from holdfast.auth.cert import CertMethod
from holdfast.proto.errors import FailedPrecondition, Unauthenticated

NOW = datetime.fromtimestamp(1_800_000_000, UTC)
ROOT = Authority("Root", NOW)
CA, LOOKALIKE = Authority("Office", NOW, ROOT), Authority("Office", NOW, ROOT)
CLIENT = CA.issue()
SIGNS_OCSP = [x509.ExtendedKeyUsage([ExtendedKeyUsageOID.OCSP_SIGNING])]


def response(
    subject: CertificateWithKey = CLIENT,
    issuer: Authority = CA,
    *,
    signer: CertificateWithKey | None = None,
    revoked: x509.ReasonFlags | None = None,
    age: timedelta = timedelta(0),
) -> bytes:
    """Build a response that is valid for a day and embeds its signer's certificate."""
    signer, at = signer or issuer.held, NOW - age
    status = ocsp.OCSPCertStatus.REVOKED if revoked else ocsp.OCSPCertStatus.GOOD
    builder = ocsp.OCSPResponseBuilder().add_response(
        subject.certificate, issuer.held.certificate, hashes.SHA256(), status, at, at + DAY, revoked and at, revoked
    )
    builder = builder.responder_id(ocsp.OCSPResponderEncoding.HASH, signer.certificate)
    return builder.certificates([signer.certificate]).sign(signer.key, hashes.SHA256()).public_bytes(Encoding.DER)


class Responder:
    """responses: by serial number. For other certificates it returns an error, as Vault does."""

    url: str

    def __init__(self) -> None:
        self.responses: dict[int, bytes] = {}

    def serve(self, request: Any) -> tuple[int, bytes]:
        body = self.responses.get(ocsp.load_der_ocsp_request(request.body).serial_number)
        error = ocsp.OCSPResponseBuilder.build_unsuccessful(ocsp.OCSPResponseStatus.UNAUTHORIZED)
        return (200, body) if body else (401, error.public_bytes(Encoding.DER))

    def set(self, body: bytes, subject: CertificateWithKey = CLIENT) -> None:
        self.responses[subject.certificate.serial_number] = body


@pytest.fixture(scope="module")
def server() -> Iterator[Responder]:
    responder = Responder()
    with stub_http_server(responder.serve) as responder.url:
        yield responder


@pytest.fixture
def responder(server: Responder) -> Responder:
    server.responses.clear()
    return server


async def node_with(responder: Responder, **role: Any) -> CoreNode:
    node = await CoreNode(methods=[CertMethod()]).bootstrap()
    await node.ask("update", "sys/auth/cert", {"type": "cert"})
    defaults = {"certificate": ROOT.pem, "ocsp_enabled": True, "ocsp_servers_override": responder.url}
    await node.ask("update", "auth/cert/certs/r", defaults | role)
    return node


async def logs_in(node: CoreNode) -> bool:
    try:
        return bool(await node.token_by("auth/cert/login", token="", certificates=CLIENT.chain))
    except Unauthenticated:
        return False


ALWAYS, IF_FAIL_OPEN, NEVER = [True, True], [False, True], [False, False]
CASES = {
    "signed by the CA": (response(), ALWAYS),
    "delegated responder": (response(signer=CA.issue(more=SIGNS_OCSP)), ALWAYS),
    "signed by the client": (response(signer=CLIENT), IF_FAIL_OPEN),
    "expired responder": (response(signer=CA.issue(more=SIGNS_OCSP, days=-1)), IF_FAIL_OPEN),
    "responder of a CA with the same name": (response(signer=LOOKALIKE.issue(more=SIGNS_OCSP)), IF_FAIL_OPEN),
    "responder of the parent CA": (response(signer=ROOT.issue(more=SIGNS_OCSP)), IF_FAIL_OPEN),
    "another serial number": (response(CA.issue()), IF_FAIL_OPEN),
    "replayed after nextUpdate": (response(age=2 * DAY), IF_FAIL_OPEN),
    "from the future": (response(age=-DAY), IF_FAIL_OPEN),
    "malformed": (response()[:-20], IF_FAIL_OPEN),
    "revoked": (response(revoked=x509.ReasonFlags.key_compromise), NEVER),
    "revoked, and stale": (response(revoked=x509.ReasonFlags.key_compromise, age=2 * DAY), NEVER),
    "on hold": (response(revoked=x509.ReasonFlags.certificate_hold), NEVER),
    "on hold, and stale": (response(revoked=x509.ReasonFlags.certificate_hold, age=2 * DAY), IF_FAIL_OPEN),
}


@pytest.mark.parametrize("case", CASES)
async def test_only_a_valid_response_counts_and_fail_open_never_admits_a_revoked_certificate(
    responder: Responder, case: str
) -> None:
    body, expected = CASES[case]
    responder.set(body)
    assert [await logs_in(await node_with(responder, ocsp_fail_open=on)) for on in (False, True)] == expected


@pytest.mark.parametrize("trusted", [ROOT.pem, CA.pem, CLIENT.pem + CA.pem], ids=["root", "intermediate", "pinned"])
async def test_a_revoked_intermediate_ca_rejects_the_login(responder: Responder, trusted: str) -> None:
    node = await node_with(responder, certificate=trusted)
    responder.set(response())
    assert await logs_in(node), "a responder need not know the intermediate CA"
    responder.set(response(CA.held, ROOT, revoked=x509.ReasonFlags.ca_compromise), CA.held)
    assert not await logs_in(node)


async def test_the_issuer_of_a_pinned_certificate_is_chosen_by_signature(responder: Responder) -> None:
    node = await node_with(responder, certificate=CLIENT.pem + LOOKALIKE.pem + CA.pem, ocsp_fail_open=True)
    responder.set(response(revoked=x509.ReasonFlags.key_compromise))
    assert not await logs_in(node)


async def test_responses_are_not_cached_so_a_revocation_ends_logins_and_renewals(responder: Responder) -> None:
    node = await node_with(responder)
    responder.set(response())
    token = await node.token_by("auth/cert/login", token="", certificates=CLIENT.chain)
    responder.set(response(revoked=x509.ReasonFlags.key_compromise))
    assert not await logs_in(node)
    with pytest.raises(FailedPrecondition, match="log in again"):
        await node.auth("auth/token/renew-self", token=token, certificates=CLIENT.chain)


async def test_query_all_servers_needs_every_server(responder: Responder) -> None:
    responder.set(response())
    with stub_http_server(lambda _: (500, b"")) as broken:
        role = {"ocsp_servers_override": [broken, responder.url]}
        assert await logs_in(await node_with(responder, **role))
        assert not await logs_in(await node_with(responder, **role, ocsp_query_all_servers=True))


async def test_ocsp_server_defaults_to_certificate_url(responder: Responder) -> None:
    node = await node_with(responder, ocsp_servers_override="")
    assert not await logs_in(node), "this certificate names no server"
    access = x509.AccessDescription(
        x509.AuthorityInformationAccessOID.OCSP, x509.UniformResourceIdentifier(responder.url)
    )
    client = CA.issue(more=[x509.AuthorityInformationAccess([access])])
    responder.set(response(client), client)
    await node.token_by("auth/cert/login", token="", certificates=client.chain)
    responder.set(response(client, revoked=x509.ReasonFlags.key_compromise), client)
    with pytest.raises(Unauthenticated):
        await node.token_by("auth/cert/login", token="", certificates=client.chain)
