"""Untrusted login input is parsed or rejected with a specific error, and raises nothing else."""

import base64
import contextlib
import json
from datetime import UTC, datetime
from typing import Any

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from hypothesis import example, given
from hypothesis import strategies as st
from support.inputs.client_certificates import Authority, certificate_of

from holdfast.auth.aws import documents, signed_message, signed_request
from holdfast.auth.cert import bindings, revocation
from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.kerberos import principals_in
from holdfast.proto.errors import InvalidArgument

NOW = datetime(2026, 1, 2, tzinfo=UTC)
AUTHORITY = Authority(now=NOW)
CERTIFICATE = AUTHORITY.issue().certificate
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda below: st.lists(below, max_size=3) | st.dictionaries(st.text(), below, max_size=3),
    max_leaves=6,
)


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


@given(
    st.text() | st.sampled_from(["https://sts.amazonaws.com/", "//", "https://["]),
    st.binary() | st.just(b"Action=GetCallerIdentity"),
    JSON | st.text(),
)
def test_signed_request_is_parsed_or_rejected(url: str, body: bytes, headers: Any) -> None:
    data = {
        "iam_http_request_method": "POST",
        "iam_request_url": encoded(url.encode(errors="replace")),
        "iam_request_body": encoded(body),
        "iam_request_headers": headers,
    }
    with contextlib.suppress(LoginRejected):
        signed_request.read(data, "https://sts.amazonaws.com", "", (), NOW)


SIGNER = rsa.generate_private_key(65537, 2048)
SIGNER_PEM = certificate_of(SIGNER)
FIELDS = ("instanceId", "accountId", "region", "imageId", "pendingTime")


@given(st.binary(), st.text() | st.binary().map(encoded))
def test_document_with_a_wrong_signature_is_rejected(text: bytes, signature: str) -> None:
    with pytest.raises(LoginRejected, match=r"signature|verifies the"):
        documents.verify_document({"pkcs7": "", "identity": encoded(text), "signature": signature}, [SIGNER_PEM])


@given(JSON | st.binary() | st.fixed_dictionaries(dict.fromkeys(FIELDS, st.text() | JSON)))
@example(dict.fromkeys(FIELDS, "text"))
def test_identity_document_requires_every_field(content: Any) -> None:
    text = content if isinstance(content, bytes) else json.dumps(content).encode()
    signature = SIGNER.sign(text, padding.PKCS1v15(), hashes.SHA256())
    data = {"pkcs7": "", "identity": encoded(text), "signature": encoded(signature)}
    if isinstance(content, dict) and all(isinstance(content.get(name), str) for name in FIELDS):
        assert documents.verify_document(data, [SIGNER_PEM]).instance_id == content["instanceId"]
    else:
        with pytest.raises(LoginRejected, match=r"^the identity document is malformed"):
            documents.verify_document(data, [SIGNER_PEM])


PARTS = st.recursive(
    st.binary(max_size=8).map(lambda text: b"\x04" + bytes([len(text)]) + text),
    lambda below: st.tuples(st.sampled_from([0x30, 0x31, 0xA0, 0x24]), st.lists(below, max_size=3)).map(
        lambda made: bytes([made[0], 0x80]) + b"".join(made[1]) + b"\0\0"
    ),
    max_leaves=6,
)


@given(PARTS | st.binary())
def test_pkcs7_message_is_parsed_or_rejected(message: bytes) -> None:
    with contextlib.suppress(ValueError):
        signed_message.read(message)


@given(st.binary() | st.binary().map(lambda rest: b"\x05\x02" + rest))
def test_keytab_is_parsed_or_rejected(keytab: bytes) -> None:
    with contextlib.suppress(InvalidArgument):
        principals_in(keytab)


@given(st.binary() | st.binary().map(lambda rest: b"\x30" + rest))
def test_crl_is_parsed_or_rejected(given_: bytes) -> None:
    with contextlib.suppress(InvalidArgument):
        revocation.parse_crl(given_)


@given(st.integers(0, 2000), st.integers(0, 255))
def test_corrupt_certificate_is_parsed_or_rejected(place: int, byte: int) -> None:
    der = bytearray(base64.b64decode("".join(bindings.pem_of(CERTIFICATE).splitlines()[1:-1])))
    der[place % len(der)] = byte
    pem = f"-----BEGIN CERTIFICATE-----\n{encoded(bytes(der))}\n-----END CERTIFICATE-----\n"
    role = bindings.Role(allowed_dns_sans=("*",), required_extensions=("2.5.29.14:*",))
    with contextlib.suppress(LoginRejected):
        shown = bindings.ClientCertificate((pem,))
        with contextlib.suppress(LoginRejected):
            bindings.check(role, shown)
        bindings.metadata(role, "web", shown)
        bindings.chain_to([AUTHORITY.held.certificate], shown, NOW)
