"""The ACME revoke-cert endpoint (RFC 8555, 7.6)."""

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import keys
from holdfast.engines.pki.acme import jws
from holdfast.engines.pki.acme.directory import AcmeRequest, AcmeResponse
from holdfast.engines.pki.acme.problems import Problem, malformed
from holdfast.engines.pki.revocation import ledger
from holdfast.engines.pki.revocation import revocation_endpoints as revoking
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_REASONS = (0, 1, 2, 3, 4, 5, 6, 8, 9, 10)
"""The reason codes of RFC 5280. Those of a temporary hold are recorded as unspecified."""


async def revoke(request: AcmeRequest) -> AcmeResponse:
    """Revoke a certificate for the account that ordered it, or for the holder of its private key."""
    payload = request.message.fields()
    der = jws.decode_base64url(payload.get("certificate"), "certificate")
    if payload.get("reason", 0) not in _REASONS:
        raise Problem("badRevocationReason", "reason is not a revocation reason of RFC 5280")
    try:
        certificate = parse_certificate(der)
        record = await revoking.find_certificate(request.view, der)
    except (*forms.PARSE_ERRORS, InvalidArgument, FailedPrecondition):
        raise malformed(
            "the certificate cannot be parsed, or is not a leaf certificate that this mount issued"
        ) from None
    if request.account is None:
        allowed = jws.der_of(request.key) == keys.public_der(certificate.public_key())
    else:
        allowed = bool(record.account) and record.account == request.account_id
    if not allowed:
        raise Problem(
            "unauthorized",
            "the request must be signed by the account that ordered the certificate, or with the certificate's key",
        )
    if record.revoked:
        raise Problem("alreadyRevoked", "the certificate is already revoked")
    if record.expires > request.now:
        reason = int(payload["reason"]) if payload.get("reason") in ledger.REASONS else 0
        try:
            await revoking.record_revocation(request.view, record, request.ctx.now, reason)
        except FailedPrecondition as error:
            raise malformed(error.message) from None
    return AcmeResponse(b"")
