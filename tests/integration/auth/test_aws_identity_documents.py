"""EC2 instance identity documents as PKCS#7 messages signed by OpenSSL."""

import base64
import functools

import pytest
from cryptography.hazmat.primitives.asymmetric import dsa, rsa
from support.fakes.instance_documents import message, text_of
from support.inputs.client_certificates import certificate_of

from holdfast.auth.aws.documents import verify_document
from holdfast.auth.common.rejections import LoginRejected

NEWER = rsa.generate_private_key(65537, 2048)


@functools.cache
def older() -> dsa.DSAPrivateKey:
    """Generated on demand, because that takes half a second."""
    return dsa.generate_private_key(1024)


@functools.cache
def pems() -> list[str]:
    return [certificate_of(NEWER), certificate_of(older())]


def shown(signed: bytes) -> dict[str, str]:
    return {"pkcs7": base64.encodebytes(signed).decode()}


@pytest.mark.parametrize(
    ("key", "how"),
    [(NEWER, ()), (NEWER, ("-noattr",)), (NEWER, ("-md", "sha256")), (None, ("-md", "sha1"))],
    ids=["rsa2048", "without attributes", "sha256", "pkcs7"],
)
def test_pkcs7_identity_document_is_verified(key: rsa.RSAPrivateKey | None, how: tuple[str, ...]) -> None:
    signed = message(key or older(), text_of("i-1"), *how)
    assert verify_document(shown(signed), pems()).instance_id == "i-1"
    with pytest.raises(LoginRejected, match="verifies the identity document"):
        verify_document(shown(signed), [certificate_of(rsa.generate_private_key(65537, 2048))])
    with pytest.raises(LoginRejected):
        verify_document(shown(signed.replace(b"i-1", b"i-2")), pems())
    for end in range(7, len(signed), 7):
        with pytest.raises(LoginRejected):
            verify_document(shown(signed[:end]), pems())


def test_sha1_signature_is_rejected_for_newer_keys() -> None:
    with pytest.raises(LoginRejected, match="verifies the identity document"):
        verify_document(shown(message(NEWER, text_of("i-1"), "-md", "sha1")), pems())
