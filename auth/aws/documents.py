"""Verifies EC2 instance identity documents."""

import functools
import json
import re
from collections.abc import Mapping, Sequence
from importlib import resources
from typing import Any

import msgspec
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import dsa, padding, rsa

from holdfast.auth.aws import signed_message
from holdfast.auth.common.rejections import LoginRejected
from holdfast.common.certificates.x509_loading import load_pem_certificate
from holdfast.common.padded_base64 import decode_padded


class Document(msgspec.Struct, frozen=True, rename="camel"):
    """An instance identity document. pending_time: when the instance was last started."""

    instance_id: str
    account_id: str
    region: str
    image_id: str
    pending_time: str


@functools.cache
def built_in_certificates() -> tuple[str, ...]:
    """Return the public certificates of AWS that Vault mode trusts without configuration, in PEM."""
    text = resources.files("holdfast.auth.aws").joinpath("identity_certificates.pem").read_text(encoding="ascii")
    return tuple(re.findall("-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", text, re.DOTALL))


def verify_document(data: Mapping[str, Any], certificates: Sequence[str]) -> Document:
    """Verify the document in a login's parameters against AWS's certificates, and return it. Raises LoginRejected."""
    if not certificates:
        raise LoginRejected("no AWS certificates are configured: write those of your regions to config/certificate")
    try:
        if data["pkcs7"]:
            presented = signed_message.read(_decoded(data["pkcs7"]))
        else:
            said = _decoded(data["identity"])
            presented = signed_message.Signed(said, said, _decoded(data["signature"]), hashes.SHA256())
    except ValueError as error:
        raise LoginRejected(f"the identity document or its signature is malformed: {error}") from None
    if not any(_has_signed(pem, presented) for pem in certificates):
        raise LoginRejected("no certificate in config/certificate verifies the identity document")
    try:
        document = msgspec.convert(json.loads(presented.content), Document)
    except ValueError, RecursionError, msgspec.ValidationError:
        raise LoginRejected("the identity document is malformed") from None
    return document


def _decoded(text: str) -> bytes:
    return decode_padded("".join(text.split()))


def _has_signed(pem: str, presented: signed_message.Signed) -> bool:
    key = load_pem_certificate(pem).public_key()
    try:
        if isinstance(key, rsa.RSAPublicKey) and isinstance(presented.algorithm, hashes.SHA256):
            key.verify(presented.signature, presented.covered, padding.PKCS1v15(), presented.algorithm)
        elif isinstance(key, dsa.DSAPublicKey):  # AWS's older certificates, with SHA-1
            key.verify(presented.signature, presented.covered, presented.algorithm)
        else:
            return False
    except InvalidSignature, UnsupportedAlgorithm:
        return False
    return True
