"""Encodes a CRL's entries one page at a time, and inserts them into a signed CRL. Pure.

The library encodes a whole CRL in one call that holds the interpreter lock, so even in a thread it would stop the node.
"""

import functools
import time
from collections.abc import Sequence
from typing import NamedTuple

from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa

from holdfast.common.certificates import asn1
from holdfast.engines.pki import keys
from holdfast.engines.pki.revocation import ledger
from holdfast.engines.pki.x509_builder import CrlTemplate, sign_crl, signature_options

_CACHED_PAGES_MAX = 512
"""Enough for 250,000 entries, in about 20 MB. They are public."""

_REASON_PREFIX = bytes.fromhex("300c 300a 0603551d15 0403 0a01")
"""A list of extensions with only a reasonCode, up to the code."""


class _EncodedPage(NamedTuple):
    der: bytes
    newest: int


def encode_page(stored: bytes | None, *, since: int, until: int) -> bytes:
    """Return the DER entries of a stored page that are dated from `since` on. No date is later than `until`."""
    whole = _encode_whole(stored)
    if whole.newest < since:
        return b""
    if since or whole.newest > until:
        return _encode_entries(ledger.decode_page(stored), since, until)
    return whole.der


@functools.lru_cache(maxsize=_CACHED_PAGES_MAX)
def _encode_whole(stored: bytes | None) -> _EncodedPage:
    page = ledger.decode_page(stored)
    newest = max((revoked for _, revoked, _ in page.taken), default=0)
    return _EncodedPage(_encode_entries(page, 0, newest), newest)


def _encode_entries(page: ledger.RevocationPage, since: int, until: int) -> bytes:
    return b"".join(
        _encode_entry(int.from_bytes(serial), min(revoked, until), page.reasons.get(serial, 0))
        for serial, revoked, _ in page.taken
        if revoked >= since
    )


def _encode_entry(serial: int, revoked: int, reason: int) -> bytes:
    """Encode an entry (RFC 5280, 5.1). Each length fits in one byte."""
    number = serial.to_bytes(serial.bit_length() // 8 + 1)
    digits = b"%04d%02d%02d%02d%02d%02dZ" % time.gmtime(revoked)[:6]
    date = b"\x17\x0d" + digits[2:] if digits < b"2050" else b"\x18\x0f" + digits  # UTCTime or GeneralizedTime
    content = bytes((asn1.INTEGER, len(number))) + number + date
    if reason:
        content += _REASON_PREFIX + bytes((reason,))
    return bytes((asn1.SEQUENCE, len(content))) + content


def sign_pages(
    template: CrlTemplate, pages: Sequence[bytes], issuer: bytes, algorithm: str, key: keys.PrivateKey
) -> bytes:
    """Like `sign_crl`, for a template without entries and the results of `encode_page`."""
    empty = sign_crl(template, issuer, algorithm, key)
    if not any(pages):
        return empty
    body, algorithm_id, _ = asn1.split(empty)
    *fields, extensions = asn1.split(body)
    body = asn1.join(asn1.SEQUENCE, *fields, asn1.join(asn1.SEQUENCE, *pages), extensions)
    signature = sign_body(body, algorithm, key)
    return asn1.join(asn1.SEQUENCE, body, algorithm_id, asn1.join(asn1.BIT_STRING, b"\x00", signature))


def sign_body(body: bytes, algorithm: str, key: keys.PrivateKey) -> bytes:
    """Return a signature as in a CRL."""
    digest, pss = signature_options(key, algorithm)
    if isinstance(key, rsa.RSAPrivateKey):
        assert digest is not None
        return key.sign(body, pss or padding.PKCS1v15(), digest)
    if isinstance(key, ec.EllipticCurvePrivateKey):
        assert digest is not None
        return key.sign(body, ec.ECDSA(digest))
    return key.sign(body)
