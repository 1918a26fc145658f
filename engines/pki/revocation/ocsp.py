"""The OCSP responder (RFC 6960), which reports the revocation status of a certificate."""

import functools
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp

from holdfast.common.certificates.x509_reader import hash_name_and_key, parse_certificate
from holdfast.common.unpadded_base64 import STANDARD, decode_unpadded
from holdfast.core.plugin import Base64, Field, HandlerContext, RawBody, Response, StorageView
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import keys, records
from holdfast.engines.pki import x509_builder as certificates
from holdfast.engines.pki.issuers.ca_certificates import parse_ca
from holdfast.engines.pki.records import Issuer
from holdfast.engines.pki.revocation import freshness, ledger
from holdfast.engines.pki.signers import MANAGED_KEY_ERRORS, load_key, signer_of

REQUEST: Mapping[str, Field] = {"request": Base64("The OCSP request, in DER.", bytes_max=10_000)}

CONTENT_TYPE = "application/ocsp-response"

_HTTP_STATUSES = {
    ocsp.OCSPResponseStatus.MALFORMED_REQUEST: 400,
    ocsp.OCSPResponseStatus.UNAUTHORIZED: 401,
    ocsp.OCSPResponseStatus.TRY_LATER: 503,
}


_RECENT_MAX = 128
_RECENT_REQUEST_BYTES_MAX = 256
_RESPONSE_BYTES = 2048


class _Statement(NamedTuple):
    """Everything that a response's content depends on. Times are Unix times, and 0 means none."""

    request: bytes
    issuer: bytes
    algorithm: str
    revoked: int
    reason: int
    now: int
    not_after: int


class _RecentResponses:
    """The responses that this process signed for an issuer in one second. They are public.

    They save only the signature. Every request reads the certificate's status, which is part of the key.
    """

    bytes_max = records.CACHED_BYTES_MAX
    cached_bytes = _RECENT_MAX * _RESPONSE_BYTES
    """The size of the issuer's record and of the responses, for `StorageView.parsed`."""

    def __init__(self, _record: bytes | None) -> None:
        self._now = 0
        self._signed: dict[_Statement, bytes] = {}

    def find(self, statement: _Statement) -> bytes | None:
        return self._signed.get(statement)

    def add(self, statement: _Statement, response: bytes) -> None:
        if statement.now != self._now:
            self._now = statement.now
            self._signed.clear()
        if len(self._signed) < _RECENT_MAX and len(statement.request) <= _RECENT_REQUEST_BYTES_MAX:
            self._signed[statement] = response


async def handle_request(ctx: HandlerContext, view: StorageView) -> Response:
    """Respond to an OCSP request, sent in the body or as base64 or base64url in the path."""
    text = ctx.fields.get("request", "").replace("_", "/").replace("-", "+")
    try:
        request_der: bytes = ctx.data.get("request") or decode_unpadded(text, STANDARD)
        request = ocsp.load_der_ocsp_request(request_der)
        issuer_hashes, serial = (request.issuer_name_hash, request.issuer_key_hash), request.serial_number
        _ = request.hash_algorithm, request.extensions  # force parsing, to reject malformed requests here
    except (*forms.PARSE_ERRORS, NotImplementedError):  # NotImplementedError: a multi-certificate request
        return _error_response(ocsp.OCSPResponseStatus.MALFORMED_REQUEST)
    settings = (await records.load_settings(view)).crl
    found = None if settings.ocsp_disabled else await _find_issuer(view, request, issuer_hashes)
    if found is None:
        return _error_response(ocsp.OCSPResponseStatus.UNAUTHORIZED)
    issuer_path, issuer = found
    record = await ledger.find(view, issuer.authority, serial)
    now = int(ctx.now.timestamp())
    revoked = min(record.revoked, now) if record else 0  # some clients ignore a revocation until its date
    if not revoked and await freshness.is_stale(view, settings, now):
        return _error_response(ocsp.OCSPResponseStatus.TRY_LATER)
    statement = _Statement(
        request=request_der,
        issuer=issuer.certificate,
        algorithm=issuer.revocation_algorithm,
        revoked=revoked,
        reason=record.reason if record else 0,
        now=now,
        not_after=now + settings.ocsp_expiry_s if settings.ocsp_expiry_s else 0,
    )
    recent = await view.parsed(issuer_path, _RecentResponses)
    if (body := recent.find(statement)) is None:
        key = await load_key(view, issuer)
        signer = signer_of(ctx, view, key, anonymous=True)
        try:
            body = await signer.sign(_sign_response, statement, is_quick=parse_ca(issuer.certificate).fast_key)
        except MANAGED_KEY_ERRORS:
            if not key.managed:
                raise
            return _error_response(ocsp.OCSPResponseStatus.TRY_LATER)
        recent.add(statement, body)
    return Response(raw=RawBody(content_type=CONTENT_TYPE, body=body))


def _error_response(status: ocsp.OCSPResponseStatus) -> Response:
    body = ocsp.OCSPResponseBuilder.build_unsuccessful(status).public_bytes(Encoding.DER)
    return Response(raw=RawBody(content_type=CONTENT_TYPE, body=body, status=_HTTP_STATUSES[status]))


async def _find_issuer(
    view: StorageView, request: ocsp.OCSPRequest, requested: tuple[bytes, bytes]
) -> tuple[str, Issuer] | None:
    """Return the storage path and the record of the issuer that may sign the response."""
    for issuer_id in (await records.load_index(view)).issuers:
        path = f"issuers/{issuer_id}"
        issuer = await records.find_cached(view, path, Issuer)
        if issuer is None or not issuer.key_id or "ocsp-signing" not in issuer.usage:
            continue
        if _hash_issuer(issuer.certificate, type(request.hash_algorithm)) == requested:
            return path, issuer
    return None


@functools.lru_cache(maxsize=2 * records.ISSUERS_MAX)
def _hash_issuer(certificate: bytes, algorithm: Callable[[], hashes.HashAlgorithm]) -> tuple[bytes, bytes]:
    return hash_name_and_key(certificate, algorithm())


def _sign_response(statement: _Statement, key: keys.PrivateKey) -> bytes:
    request = ocsp.load_der_ocsp_request(statement.request)
    builder = (
        ocsp.OCSPResponseBuilder()
        .add_response_by_hash(
            request.issuer_name_hash,
            request.issuer_key_hash,
            request.serial_number,
            request.hash_algorithm,
            ocsp.OCSPCertStatus.REVOKED if statement.revoked else ocsp.OCSPCertStatus.GOOD,
            _time(statement.now),
            _time(statement.not_after) if statement.not_after else None,
            _time(statement.revoked) if statement.revoked else None,
            ledger.REASONS[statement.reason] if statement.reason else None,
        )
        .responder_id(ocsp.OCSPResponderEncoding.HASH, parse_certificate(statement.issuer))
    )
    for extension in request.extensions:
        if extension.oid == x509.OCSPNonce.oid:
            builder = builder.add_extension(extension.value, critical=False)
    digest, _ = certificates.signature_options(key, statement.algorithm)  # the library cannot sign these with PSS
    return builder.sign(key, digest).public_bytes(Encoding.DER)


def _time(unix_s: int) -> datetime:
    return datetime.fromtimestamp(unix_s, UTC)
