"""Certificates from elsewhere, to import as managed certificates."""

import ipaddress
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

NAMES = (
    x509.DNSName("www.example.com"),
    x509.DNSName("*.api.example.com"),
    x509.RFC822Name("ops@example.com"),
    x509.IPAddress(ipaddress.ip_address("192.0.2.1")),
    x509.UniformResourceIdentifier("spiffe://example.com/web"),
    x509.OtherName(x509.ObjectIdentifier("1.3.6.1.4.1.311.20.2.3"), b"\x0c\x03a@b"),
)
SUBJECT = x509.Name.from_rfc4514_string(r"CN=www.example.com,O=A\, B,1.2.840.113549.1.9.1=ops@example.com,DC=a,DC=b")


def foreign_bundle(start: datetime, days: int = 90, names=NAMES, padding: int = 1) -> str:
    """Return a key and its certificate for code signing, in PEM. padding: the size of an extension without meaning."""
    key = ec.generate_private_key(ec.SECP256R1())
    builder = x509.CertificateBuilder(SUBJECT, SUBJECT, key.public_key(), 1, start, start + timedelta(days))
    for extension in (
        x509.SubjectAlternativeName(names),
        x509.KeyUsage(*[True] * 2, *[False] * 7),
        x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CODE_SIGNING]),
        x509.UnrecognizedExtension(x509.ObjectIdentifier("2.999.1"), bytes(padding)),
    ):
        builder = builder.add_extension(extension, critical=False)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return (private + builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)).decode()


def names_in(certificate: x509.Certificate) -> set[x509.GeneralName]:
    return set(certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)
