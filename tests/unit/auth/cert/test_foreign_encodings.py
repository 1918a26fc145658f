"""Certificate logins and revocation with a CA that is not strict DER."""

import base64
import ssl

import pytest
from support.fakes.stub_http_server import stub_http_server
from support.inputs.foreign_x509 import HOST, KEY_PEM, FixedEncoder, sequence, sign
from support.node.core_node import CoreNode
from support.node.pki import WEB

from holdfast.auth.cert import CertMethod
from holdfast.common.certificates import asn1
from holdfast.common.certificates.x509_normalization import normalize_certificate
from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.engines.pki import PkiEngine
from holdfast.engines.pki.encoding import pem
from holdfast.proto.errors import InvalidArgument, Unauthenticated

ODDITIES = [
    "latin_1",
    "ampersand",
    "unsorted",
    "explicit_false",
    "null_parameters",
    "explicit_minimum",
    "long_serial",
    "generalized_time",
]


async def node_with_ca(*oddities):
    node = await CoreNode(engines=[PkiEngine()], methods=[CertMethod()]).bootstrap()
    ca = pem(FixedEncoder(*oddities).ca())
    await node.ask("update", "sys/auth/cert", {"type": "cert"})
    await node.ask("update", "sys/mounts/pki", {"type": "pki"})
    await node.ask("update", "pki/config/ca", {"pem_bundle": KEY_PEM + ca})
    await node.ask("update", "pki/roles/r", WEB)
    await node.ask("update", "auth/cert/certs/web", {"certificate": ca})
    return node, ca


async def issue(node):
    return (await node.ask("update", "pki/issue/r", {"common_name": HOST}))["certificate"]


async def read_crl(node):
    return (await node.ask("read", "pki/cert/crl"))["certificate"]


async def logs_in(node, *chain):
    try:
        return bool(await node.auth("auth/cert/login", token="", certificates=chain))
    except Unauthenticated:
        return False


@pytest.mark.parametrize("oddity", ODDITIES)
async def test_certificate_logs_in_until_a_crl_lists_it(oddity):
    node, ca = await node_with_ca(oddity)
    leaf = await issue(node)
    assert await logs_in(node, leaf)
    await node.ask("update", "pki/revoke", {"certificate": leaf})
    await node.ask("update", "auth/cert/crls/main", {"crl": await read_crl(node)})
    assert len((await node.ask("read", "auth/cert/crls/main"))["serials"]) == 1
    assert not await logs_in(node, leaf)
    assert await logs_in(node, await issue(node), ca)


async def test_ocsp_request_has_the_original_name():
    node, _ = await node_with_ca("ampersand")
    leaf = await issue(node)
    responses = {}
    with stub_http_server(lambda request: (200, responses.setdefault(request.body, b"none"))) as url:
        await node.ask("update", "auth/cert/certs/web", {"ocsp_enabled": True, "ocsp_servers_override": url})
        assert not await logs_in(node, leaf)
        (request,) = responses
        for is_good in (True, False):
            response = await node.respond("update", "pki/ocsp", {"request": base64.b64encode(request).decode()})
            responses[request] = response.raw.body
            assert await logs_in(node, leaf) is is_good
            await node.ask("update", "pki/revoke", {"certificate": leaf})


async def test_signature_must_cover_the_original_bytes():
    node, _ = await node_with_ca("ampersand")
    der = ssl.PEM_cert_to_DER_cert(await issue(node))
    body = asn1.split(der)[0]
    _, algorithm, signature = asn1.split(sign(asn1.split(normalize_certificate(der))[0]))
    assert await logs_in(node, pem(sign(body)))
    assert not await logs_in(node, pem(sequence(body, algorithm, signature)))


async def test_only_a_genuine_crl_is_signed_again():
    node, _ = await node_with_ca("ampersand")
    der = (await node.respond("read", "pki/crl")).raw.body
    path = "pki/issuer/default/resign-crls"
    assert await node.ask("update", path, {"crls": [pem(der, "X509 CRL")], "crl_number": 5})
    with pytest.raises(InvalidArgument, match="not signed"):
        await node.ask("update", path, {"crls": [pem(der.replace(b"Black", b"Green"), "X509 CRL")], "crl_number": 5})


def test_name_does_not_depend_on_the_encoding_of_other_fields():
    def issuer(*oddities):
        utf8_as_t61 = FixedEncoder(*oddities).ca().replace(b"\x0c\x05K", b"\x14\x05K")
        return parse_certificate(utf8_as_t61).issuer.public_bytes()

    assert issuer("explicit_false") == issuer()
