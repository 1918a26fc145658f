"""Answers to OCSP (RFC 6960): whether a certificate still counts."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp

from holdfast.core.plugin import Base64, Field, HandlerContext, RawBody, Response, StorageView
from holdfast.engines.pki import certificates, forms, keys, records
from holdfast.engines.pki.records import Certificate, Issuer

REQUEST: Mapping[str, Field] = {"request": Base64("The OCSP request, in DER.", bytes_max=10_000)}

CONTENT_TYPE = "application/ocsp-response"


async def ask(ctx: HandlerContext, view: StorageView) -> Response:
    """The request is the body, or the rest of the path."""
    text = ctx.fields.get("request", "")
    try:
        asked_for: bytes = ctx.data.get("request") or base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
        request = ocsp.load_der_ocsp_request(asked_for)
        asked, serial = (request.issuer_name_hash, request.issuer_key_hash), request.serial_number
        _ = request.hash_algorithm, request.extensions  # read now, so that what is malformed is refused here
    except (*forms.UNREADABLE, NotImplementedError):  # the last one: it is about several certificates
        return _refused(ocsp.OCSPResponseStatus.MALFORMED_REQUEST)
    settings = (await records.settings(view)).crl
    issuer = None if settings.ocsp_disabled else await _issuer(view, request, asked)
    if issuer is None:
        return _refused(ocsp.OCSPResponseStatus.UNAUTHORIZED)
    kept = await records.find(view, f"certs/{forms.dashes(serial)}", Certificate) if 0 < serial < 1 << 160 else None
    revoked = kept.revoked if kept is not None and kept.authority == issuer.authority else 0
    now = int(ctx.now.timestamp())
    private = await records.private_of(view, issuer)
    body = await ctx.compute(
        _answer, asked_for, issuer.certificate, private, revoked, now, now + settings.ocsp_expiry_s
    )
    return Response(raw=RawBody(content_type=CONTENT_TYPE, body=body))


def _refused(status: ocsp.OCSPResponseStatus) -> Response:
    body = ocsp.OCSPResponseBuilder.build_unsuccessful(status).public_bytes(Encoding.DER)
    code = 400 if status is ocsp.OCSPResponseStatus.MALFORMED_REQUEST else 401
    return Response(raw=RawBody(content_type=CONTENT_TYPE, body=body, status=code))


async def _issuer(view: StorageView, request: ocsp.OCSPRequest, asked: tuple[bytes, bytes]) -> Issuer | None:
    for issuer_id in (await records.index(view)).issuers:
        issuer = await records.kept(view, f"issuers/{issuer_id}", Issuer)
        if issuer is None or not issuer.key_id or "ocsp-signing" not in issuer.usage:
            continue
        own = x509.load_der_x509_certificate(issuer.certificate)
        name = hashes.Hash(request.hash_algorithm)
        name.update(own.subject.public_bytes())
        # The library works the other hash out for a request of its own.
        of_key = ocsp.OCSPRequestBuilder().add_certificate(own, own, request.hash_algorithm).build().issuer_key_hash
        if (name.finalize(), of_key) == asked:
            return issuer
    return None


def _answer(asked: bytes, issuer: bytes, private: bytes, revoked: int, now: int, ends: int) -> bytes:
    request, own = ocsp.load_der_ocsp_request(asked), x509.load_der_x509_certificate(issuer)
    builder = (
        ocsp.OCSPResponseBuilder()
        .add_response_by_hash(
            request.issuer_name_hash, request.issuer_key_hash, request.serial_number, request.hash_algorithm,
            ocsp.OCSPCertStatus.REVOKED if revoked else ocsp.OCSPCertStatus.GOOD,
            _time(now), _time(ends), _time(revoked) if revoked else None, None,
        )
        .responder_id(ocsp.OCSPResponderEncoding.HASH, own)
    )  # fmt: skip
    for extension in request.extensions:
        if extension.oid == x509.OCSPNonce.oid:
            builder = builder.add_extension(extension.value, critical=False)
    key = keys.signing(private)
    return builder.sign(key, certificates.digest(key, 0)).public_bytes(Encoding.DER)


def _time(unix_s: int) -> datetime:
    return datetime.fromtimestamp(unix_s, UTC)
