"""Client certificates of Ed25519 CAs, whose chains cryptography's verifier does not build."""

from datetime import UTC, datetime
from typing import NamedTuple

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.x509.oid import ExtendedKeyUsageOID
from support.inputs.client_certificates import DAY, name

from holdfast.auth.cert.bindings import ClientCertificate, chain_to, pem_of
from holdfast.auth.common.rejections import LoginRejected

NOW = datetime(2030, 1, 1, tzinfo=UTC)
CA = x509.BasicConstraints(ca=True, path_length=None)
SERVER = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
UNKNOWN = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3"), b"\5\0")


class Signed(NamedTuple):
    certificate: x509.Certificate
    key: Ed25519PrivateKey


def sign(subject: str, issuer: Signed | None, extensions: list[x509.ExtensionType], days: int = 1) -> Signed:
    key = Ed25519PrivateKey.generate()
    issuer_name = issuer.certificate.subject if issuer else name(subject)
    builder = x509.CertificateBuilder(issuer_name, name(subject), key.public_key(), 1, NOW - 9 * DAY, NOW + days * DAY)
    for extension in extensions:
        builder = builder.add_extension(extension, critical=True)
    return Signed(builder.sign(issuer.key if issuer else key, None), key)


def verify(*, root=(CA,), middle=(CA,), leaf=(), expired="", trusts_twin=False) -> int:
    chain: list[Signed] = []
    for subject, extensions in (("root", root), ("middle", middle), ("leaf", leaf)):
        chain.insert(0, sign(subject, chain[0] if chain else None, list(extensions), -1 if subject == expired else 1))
    anchor = sign("root", None, [CA]) if trusts_twin else chain[-1]
    return len(chain_to([anchor.certificate], ClientCertificate([pem_of(item.certificate) for item in chain]), NOW))


def test_valid_chain_is_accepted() -> None:
    assert verify(root=[x509.BasicConstraints(ca=True, path_length=1)]) == 3


@pytest.mark.parametrize(
    "defect",
    [
        {"trusts_twin": True},
        *({"expired": subject} for subject in ("root", "middle", "leaf")),
        {"root": [x509.BasicConstraints(ca=True, path_length=0)]},
        {
            "root": [CA, x509.NameConstraints([x509.DNSName("example.com")], None)],
            "leaf": [x509.SubjectAlternativeName([x509.DNSName("example.org")])],
        },
        {
            "root": [CA, x509.NameConstraints(None, [x509.DNSName("a.example.org")])],
            "leaf": [x509.SubjectAlternativeName([x509.DNSName("*.example.org")])],
        },
        {"middle": []},
        {"middle": [x509.BasicConstraints(ca=False, path_length=None)]},
        {"middle": [CA, x509.KeyUsage(True, *[False] * 8)]},
        {"middle": [CA, UNKNOWN]},
        {"leaf": [SERVER]},
        {"leaf": [UNKNOWN]},
    ],
)
def test_invalid_chain_is_rejected(defect: dict) -> None:
    with pytest.raises(LoginRejected):
        verify(**defect)
