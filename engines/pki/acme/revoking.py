"""Revoking by ACME: for the account that a certificate was signed for, and for whoever has its key (RFC 8555, 7.6)."""

from __future__ import annotations

from cryptography import x509

from holdfast.engines.pki import forms, keys, revoking
from holdfast.engines.pki.acme import jws
from holdfast.engines.pki.acme.directory import Answer, Asked
from holdfast.engines.pki.acme.problems import Problem, malformed
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_REASONS = (0, 1, 2, 3, 4, 5, 6, 8, 9, 10)
"""Those of RFC 5280. Lists here give none."""


async def revoke(asked: Asked) -> Answer:
    """Take a certificate back."""
    wanted = asked.message.members()
    der = jws.decoded(wanted.get("certificate"), "certificate")
    if wanted.get("reason", 0) not in _REASONS:
        raise Problem("badRevocationReason", "reason is not a revocation reason of RFC 5280")
    try:
        certificate = x509.load_der_x509_certificate(der)
        serial, found = await revoking.named(asked.view, forms.pem(der))
        if found.certificate != der:  # somebody's own, with the serial number of another
            raise InvalidArgument("another certificate")
    except (*forms.UNREADABLE, InvalidArgument, FailedPrecondition):
        raise malformed(
            "the certificate cannot be parsed, or is not a leaf certificate that this mount issued"
        ) from None
    if asked.account is None:
        allowed = jws.der_of(asked.key) == keys.public_der(certificate.public_key())
    else:
        allowed = bool(found.account) and found.account == asked.account_id
    if not allowed:
        raise Problem(
            "unauthorized",
            "the request must be signed by the account that ordered the certificate, or with the certificate's key",
        )
    if found.revoked:
        raise Problem("alreadyRevoked", "the certificate is already revoked")
    if found.expires > asked.now:
        await revoking.taken_back(asked.view, serial, found, asked.ctx.now)
    return Answer(b"")
