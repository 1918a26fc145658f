"""A certificate that a cluster has stored or configured stays usable, although `cryptography` rejects its encoding."""

import ssl
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from support.inputs.foreign_x509 import KEY, KEY_PEM, FixedEncoder, extension, sequence, sign

from holdfast.auth.cert.chains import find_defect
from holdfast.cluster.peer import tls as peer_tls
from holdfast.common.certificates import asn1
from holdfast.common.certificates.x509_loading import (
    has_signed,
    load_der_certificate,
    load_ocsp_response,
    load_pem_certificate,
    load_pem_certificates,
)
from holdfast.common.certificates.x509_reader import names_of
from holdfast.core.audit.trail import serial_number
from holdfast.engines.pki.x509_builder import LEGACY_ORDER, Subject, name_of
from holdfast.engines.transit.certificates import chain_pem
from holdfast.server.certificates.pki import Authority, new_key
from holdfast.server.join import join_token

NAMES = ("umlaut_in_ia5", "letters_in_numeric")
LISTS = ("no_names", "no_issuer_names", "no_policies", "no_critical_policies")
NOW = datetime(2030, 1, 1, tzinfo=UTC)


@pytest.fixture(params=NAMES + LISTS)
def der(request: pytest.FixtureRequest) -> bytes:
    return FixedEncoder(request.param).ca()


def test_fields_are_readable_and_the_bytes_are_kept(der: bytes) -> None:
    pem = ssl.DER_cert_to_PEM_cert(der)
    certificate = load_pem_certificate(pem.encode())
    assert certificate.subject.rfc4514_string().startswith("CN=Legacy Root,")
    assert certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    assert certificate.public_bytes(Encoding.DER) == der
    assert has_signed(certificate, certificate)
    assert find_defect(certificate) == ""


def test_transit_audit_and_peers_read_it(der: bytes) -> None:
    pem = ssl.DER_cert_to_PEM_cert(der)
    assert chain_pem([der]) == pem.strip()
    assert serial_number(pem) == "16"
    assert peer_tls.fingerprints(pem) == {peer_tls.fingerprint(der)}
    assert peer_tls.ca_names(pem.encode())[0].startswith("Legacy Root (")


def test_cluster_ca_signs_a_node_with_its_original_name(der: bytes) -> None:
    pem = ssl.DER_cert_to_PEM_cert(der).encode()
    authority = Authority.load(pem, KEY_PEM.encode(), "here")
    node = authority.sign_node(new_key().public_key(), "node-1", dns_names=[], ip_addresses=[], days=1, now=NOW)
    assert names_of(node.public_bytes(Encoding.DER)).issuer == names_of(der).subject
    assert join_token.issuer(node.public_bytes(Encoding.PEM), pem) is not None


def with_extension(der: bytes, added: bytes) -> bytes:
    *fields, extensions = asn1.split(asn1.split(der)[0])
    listed = asn1.split(asn1.content(extensions, 0xA3))
    return sign(sequence(*fields, asn1.join(0xA3, sequence(*listed, added))))


@pytest.mark.parametrize("number", [18, 32])
def test_empty_critical_list_stays_critical(number: int) -> None:
    """Otherwise a login would accept a certificate that it must reject."""
    der = with_extension(FixedEncoder().ca(), extension(number, sequence(), b"\x01\x01\xff"))
    assert (
        load_der_certificate(der).extensions.get_extension_for_oid(x509.ObjectIdentifier(f"2.5.29.{number}")).critical
    )


@pytest.mark.parametrize("oddity", NAMES)
def test_malformed_extension_does_not_make_a_bundle_unusable(oddity: str) -> None:
    der = with_extension(FixedEncoder(oddity).ca(), extension(37, b"raw bytes"))
    (certificate,) = load_pem_certificates(ssl.DER_cert_to_PEM_cert(der))
    assert (certificate.public_key(), certificate.public_bytes(Encoding.DER)) == (KEY.public_key(), der)
    assert not has_signed(certificate, certificate)


@pytest.mark.parametrize("oddity", NAMES)
def test_ocsp_response_of_such_a_ca_is_read(oddity: str) -> None:
    ca = FixedEncoder(oddity).ca()
    strict = load_der_certificate(FixedEncoder().ca())
    builder = ocsp.OCSPResponseBuilder().responder_id(ocsp.OCSPResponderEncoding.NAME, strict)
    builder = builder.add_response(strict, strict, hashes.SHA256(), ocsp.OCSPCertStatus.REVOKED, NOW, None, NOW, None)
    usual = builder.sign(KEY, hashes.SHA256())
    _, *fields = asn1.split(usual.tbs_response_bytes)
    signed = sequence(asn1.join(0xA1, names_of(ca).subject), *fields)
    basic = sequence(*asn1.split(sign(signed)), asn1.join(0xA0, sequence(ca)))
    body = sequence(asn1.object_identifier("1.3.6.1.5.5.7.48.1.1"), asn1.join(asn1.OCTET_STRING, basic))

    response = load_ocsp_response(sequence(b"\x0a\x01\x00", asn1.join(0xA0, body)))
    assert response.certificate_status is ocsp.OCSPCertStatus.REVOKED
    assert [each.public_bytes(Encoding.DER) for each in response.certificates] == [ca]
    KEY.public_key().verify(response.signature, response.tbs_response_bytes, ec.ECDSA(hashes.SHA256()))


def test_stored_subject_with_other_letters_than_ascii_is_encoded() -> None:
    name = name_of(Subject(order=LEGACY_ORDER, email=("jörg@example.com",), domain_components=("köln",)))
    assert all(text.encode() in name.public_bytes() for text in ("jörg", "köln"))
