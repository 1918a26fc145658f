"""Logins with X.509 version 1 client certificates, which `openssl x509 -req` issued before OpenSSL 3.2."""

import ssl
from datetime import UTC, datetime, timedelta

import pytest
from asn1crypto import x509 as asn1
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID
from support.inputs.client_certificates import Authority, CertificateWithKey, name

from holdfast.auth.cert.bindings import ClientCertificate, chain_to
from holdfast.auth.common.rejections import LoginRejected

CA = x509.BasicConstraints(ca=True, path_length=None)


def issue_version_1(authority: CertificateWithKey) -> ClientCertificate:
    certificate = asn1.Certificate.load(ssl.PEM_cert_to_DER_cert(Authority().issue().pem))
    fields = certificate["tbs_certificate"]
    kept = ("serial_number", "signature", "issuer", "validity", "subject", "subject_public_key_info")
    body = asn1.TbsCertificate({field: fields[field] for field in kept})
    certificate["tbs_certificate"] = body
    certificate["signature_value"] = authority.key.sign(body.dump(), ec.ECDSA(hashes.SHA256()))
    return ClientCertificate([ssl.DER_cert_to_PEM_cert(certificate.dump())])


def create_ca(*extensions: x509.ExtensionType, days: int = 3650) -> CertificateWithKey:
    return Authority()._sign(name("Example CA"), None, (CA, *extensions), days)


def test_a_certificate_is_accepted_only_from_the_ca_of_the_role_and_until_it_expires() -> None:
    authority, now = create_ca(), datetime.now(UTC)
    presented = issue_version_1(authority)
    assert presented.certificate.version is x509.Version.v1
    assert list(chain_to([authority.certificate], presented, now)) == [presented.certificate, authority.certificate]
    with pytest.raises(LoginRejected, match="does not chain"):
        chain_to([create_ca().certificate], presented, now)
    with pytest.raises(LoginRejected, match="expired"):
        chain_to([authority.certificate], presented, now + timedelta(days=31))


@pytest.mark.parametrize(
    ("extensions", "days"),
    [
        ((), -1),
        ((x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]),), 30),
        ((x509.KeyUsage(True, *[False] * 8),), 30),
    ],
)
def test_an_expired_or_constrained_ca_is_rejected(extensions: tuple[x509.ExtensionType, ...], days: int) -> None:
    authority = create_ca(*extensions, days=days)
    with pytest.raises(LoginRejected):
        chain_to([authority.certificate], issue_version_1(authority), datetime.now(UTC))
