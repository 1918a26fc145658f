"""Join tokens: a single printable line with everything that a new node needs to join.

    hfj1.<base64url of: the fields in msgpack, and 4 bytes of their SHA-256>

The fingerprint is the SHA-256 of the SubjectPublicKeyInfo (RFC 7469, section 2.4) of the CA that signed the API
certificates. It authenticates the cluster to the new node. The secret authenticates the new node to the cluster.
"""

import hashlib
from typing import Annotated

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from holdfast.common.certificates.x509_loading import has_signed, load_pem_certificates
from holdfast.server import printed_token

TLS_REQUIRED = (
    "a join token is only sent over TLS; enable TLS on the listener, or add the new node through the cluster port"
    " with cluster.retry_join or `holdfast operator raft join`"
)

PREFIX = "hfj1."
SECRET_BYTES = 32
TOKEN_CHARS_MAX = 8192
ADDRESSES_MAX = 9
"""The maximum number of addresses in a token. One reachable address is enough."""

_Exactly32 = Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]
_Address = Annotated[str, msgspec.Meta(min_length=3, max_length=300)]


class JoinToken(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The contents of a token with which a new node joins the cluster.

    fingerprint: identifies the CA.
    addresses: API addresses, host:port.
    secret: 256 random bits.
    """

    fingerprint: _Exactly32
    addresses: Annotated[tuple[_Address, ...], msgspec.Meta(min_length=1, max_length=ADDRESSES_MAX)]
    secret: _Exactly32

    def __repr__(self) -> str:
        return f"<JoinToken addresses={self.addresses}>"


def encode(token: JoinToken) -> str:
    """Return the token's printable form."""
    return printed_token.encode(PREFIX, token)


def decode(text: str) -> JoinToken:
    """Parse a printed token. Raises InvalidArgument, without quoting the token, if it is malformed."""
    return printed_token.decode(
        text.strip(), PREFIX, JoinToken, chars_max=TOKEN_CHARS_MAX, what="join token", field="join-token"
    )


def secret_id(secret: bytes) -> str:
    """Return the hash under which a secret is stored. 256 random bits need no salt."""
    return hashlib.sha256(b"holdfast join token\x00" + secret).hexdigest()


def fingerprint(certificate: x509.Certificate) -> bytes:
    """The SHA-256 of a certificate's SubjectPublicKeyInfo."""
    form = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(form).digest()


def issuer(certificate_pem: bytes, bundle_pem: bytes) -> x509.Certificate | None:
    """Return the CA in the bundle that directly signed the certificate, or None."""
    certificate = load_pem_certificates(certificate_pem)[0]
    authorities = load_pem_certificates(bundle_pem)
    return next((authority for authority in authorities if has_signed(authority, certificate)), None)
