"""The mock's RSA keys and their encodings."""

import functools
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.asymmetric.rsa import generate_private_key
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat


@functools.cache
def signing_key(_name: str) -> rsa.RSAPrivateKey:
    """Return a key that Google manages. `support.pytest_plugins.cheap_secrets` does not replace this generator."""
    return generate_private_key(65537, 2048)


def load_key(pem: str) -> rsa.RSAPrivateKey:
    return serialization.load_pem_private_key(pem.encode(), None, unsafe_skip_rsa_key_validation=True)


def private_pem(key: rsa.RSAPrivateKey) -> str:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def public_pem(certificate: x509.Certificate) -> str:
    return certificate.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()


def certificate_pem(key: rsa.RSAPrivateKey) -> bytes:
    name = x509.Name.from_rfc4514_string("CN=mock")
    validity = (datetime(2020, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, tzinfo=UTC))
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, *validity)
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
