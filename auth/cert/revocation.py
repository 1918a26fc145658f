"""Certificate revocation checks with CRLs (RFC 5280) and OCSP (RFC 6960).

Both must be signed by the certificate's CA or, for OCSP, by a delegated responder.
"""

import base64
from collections.abc import Sequence
from datetime import datetime, timedelta

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from cryptography.x509.oid import ExtendedKeyUsageOID, ExtensionOID

from holdfast.auth.common.http_client import TIMEOUT_S, fetch
from holdfast.auth.common.rejections import LoginRejected
from holdfast.common.certificates.x509_loading import (
    build_ocsp_request,
    has_signed,
    load_der_crl,
    load_ocsp_response,
    load_pem_crl,
)
from holdfast.core.outbound.fallbacks import FALLBACK_S_MAX
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.proto.errors import InvalidArgument, Rejected

SKEW = timedelta(minutes=5)
"""The allowed clock skew."""

FRESH = timedelta(hours=1)
"""The validity of an OCSP response that has no nextUpdate, unless the role sets ocsp_this_update_max_age."""

_PRINTABLE_AS_UTF8 = bytes.maketrans(b"\x13", b"\x0c")

_WHO_LISTS = "the CRL server"
_WHO_ANSWERS = "the OCSP server"


class Revoked(LoginRejected):
    """A certificate is revoked, or its status cannot be determined. No other role is tried."""


class CrlMetadata(msgspec.Struct, frozen=True, kw_only=True):
    """A CRL's metadata.

    url: where the CRL is fetched from, if it is. issuer: the CA's name, in DER. key_id: the authority key ID, if
        present. Both are those of the first CRL from the URL.
    next_update, fetched: Unix seconds, or 0. fail_open: whether logins are allowed after next_update.
    serials_only: the CRL was imported from Vault, which stores only its serial numbers and applies them to every CA.
    """

    format: int = 1
    url: str = ""
    issuer: bytes = b""
    key_id: bytes = b""
    next_update: int = 0
    fetched: int = 0
    fail_open: bool = True
    serials_only: bool = False
    has_explicit_fail_open: bool | msgspec.UnsetType = msgspec.UNSET
    """Set if a client wrote fail_open=true, which has no time limit."""

    @property
    def fail_open_setting(self) -> bool | None:
        """The value of fail_open that a client wrote, or None for the default."""
        return self.fail_open if self.has_explicit_fail_open or not self.fail_open else None

    @property
    def usable_until(self) -> int | None:
        """The Unix time after which the CRL admits no login, or None. By default, only a fetched CRL has one."""
        if not self.next_update or self.has_explicit_fail_open:
            return None
        if not self.fail_open:
            return self.next_update
        return self.next_update + FALLBACK_S_MAX if self.url else None

    def is_overdue(self, now: datetime) -> bool:
        """Return whether the CRL is past its next update time."""
        return 0 < self.next_update < (now - SKEW).timestamp()

    def names_exactly(self, issuer: bytes, key_id: bytes) -> bool:
        """Return whether the CRL claims to be from the CA with this DER name and key ID. Either is empty if unknown.

        A CRL that does not may still be that CA's: reissuing a CA can change its key ID, and its name's encoding.
        """
        return issuer in (b"", self.issuer) and (not self.key_id or key_id in (b"", self.key_id))


def is_same_name(first: bytes, second: bytes) -> bool:
    """Compare DER names, ignoring ASCII letter case and the choice of PrintableString or UTF8String."""
    return first.lower().translate(_PRINTABLE_AS_UTF8) == second.lower().translate(_PRINTABLE_AS_UTF8)


def key_id_of(
    signed: x509.Certificate | x509.CertificateRevocationList,
    kind: type[x509.AuthorityKeyIdentifier | x509.SubjectKeyIdentifier] = x509.AuthorityKeyIdentifier,
) -> bytes:
    """Return the authority's or the subject's key ID, or b"" if there is none."""
    try:
        return signed.extensions.get_extension_for_class(kind).value.key_identifier or b""
    except x509.ExtensionNotFound:
        return b""


def fetch_crl(url: str) -> bytes:
    """Fetch a CRL. Blocks. Raises Unavailable."""
    return fetch(_WHO_LISTS, url, signed=True, silence_s=TIMEOUT_S) or b""


def parse_crl(encoded: bytes) -> x509.CertificateRevocationList:
    """Parse a CRL in PEM, DER or base64. Raises InvalidArgument."""
    try:
        if encoded[:1] != b"0" and b"-----BEGIN" not in encoded:
            encoded = base64.b64decode(encoded)
        load = load_pem_crl if b"-----BEGIN" in encoded else load_der_crl
        crl = load(encoded)
        if any(extension.oid == ExtensionOID.DELTA_CRL_INDICATOR for extension in crl.extensions):
            raise InvalidArgument("delta CRLs are not supported: provide a complete CRL", field="crl")
    except ValueError:
        raise InvalidArgument("the data is not a valid certificate revocation list (CRL)", field="crl") from None
    return crl


def decode_stored_crl(stored: bytes) -> x509.CertificateRevocationList:
    """Parse a CRL from storage. Raises BadRecord."""
    try:
        return load_der_crl(stored)
    except ValueError:
        raise BadRecord("a stored CRL does not parse", stored) from None


def build_crl_metadata(
    found: x509.CertificateRevocationList, url: str, now: datetime, *, fail_open: bool | None
) -> CrlMetadata:
    """Return the metadata to store with a CRL. fail_open: None for the default."""
    expires_at = found.next_update_utc
    return CrlMetadata(
        url=url,
        issuer=found.issuer.public_bytes(),
        key_id=key_id_of(found),
        next_update=0 if expires_at is None else int(expires_at.timestamp()),
        fetched=int(now.timestamp()),
        fail_open=fail_open is not False,
        has_explicit_fail_open=fail_open or msgspec.UNSET,
    )


def covers(
    listed: CrlMetadata,
    crl: x509.CertificateRevocationList,
    chain: Sequence[x509.Certificate],
    anchors: Sequence[x509.Certificate],
) -> bool:
    """Return whether a CRL with the name of a certificate's CA applies to it. Raises Revoked if the CRL is forged.

    It does unless the CA's key proves that another CA signed it. A key that only the client vouches for proves nothing.

    chain: the certificate and its known CAs. anchors: the role's certificates.
    """
    certificate, *cas = chain
    if not cas or is_signed_by(crl, cas[0]):
        return True
    if listed.names_exactly(certificate.issuer.public_bytes(), key_id_of(certificate)):
        raise Revoked("a CRL is not signed by the CA that it names")
    return not is_of_another_ca(crl, cas, anchors)


def is_of_another_ca(
    crl: x509.CertificateRevocationList, cas: Sequence[x509.Certificate], anchors: Sequence[x509.Certificate]
) -> bool:
    """Return whether a trusted chain of CAs proves that the first of them did not sign a CRL."""
    return any(ca in anchors for ca in cas) and not is_signed_by(crl, cas[0])


def check_serial(crl: x509.CertificateRevocationList, certificate: x509.Certificate) -> None:
    """Raise Revoked if a CRL lists the certificate's serial number."""
    if crl.get_revoked_certificate_by_serial_number(certificate.serial_number) is not None:
        raise Revoked("the certificate, or a CA certificate in its chain, was revoked")


def check_crl(
    listed: CrlMetadata, crl: x509.CertificateRevocationList, certificate: x509.Certificate, now: datetime
) -> None:
    """Raise Revoked if a CRL that covers the certificate lists it, or is overdue and must not be used."""
    check_serial(crl, certificate)
    if listed.usable_until is not None and listed.usable_until < (now - SKEW).timestamp():
        extent = "over 24 hours past its next update time" if listed.fail_open else "past its next update time"
        raise Revoked(f"the CRL is {extent}, and fail_open is not true")


def check_successor(
    fetched_crl: x509.CertificateRevocationList, stored: x509.CertificateRevocationList, cas: Sequence[x509.Certificate]
) -> bool:
    """Return whether one of `cas` signed a fetched CRL and the stored one. Raises Rejected if it is not its successor.

    CRLs are usually fetched without TLS, so the new one must be signed by the same CA and have the same scope.
    """
    name = stored.issuer.public_bytes()
    fetched_name = fetched_crl.issuer.public_bytes()
    namesakes = [ca for ca in cas if ca.subject == stored.issuer or is_same_name(ca.subject.public_bytes(), name)]
    signers = [ca for ca in namesakes if is_signed_by(stored, ca)]
    if signers and not is_signed_by(fetched_crl, signers[0]):
        raise Rejected(
            "the fetched CRL is not signed by the CA of the stored CRL: if the CA changed, write crls/<name> again"
        )
    if not is_same_name(fetched_name, name) or _scope(fetched_crl) != _scope(stored):
        raise Rejected(
            "the fetched CRL covers other certificates than the stored CRL: to accept this, write crls/<name> again"
        )
    return bool(signers)


def is_superseded(
    fetched: x509.CertificateRevocationList, known: x509.CertificateRevocationList, now: datetime
) -> bool:
    """Return whether a fetched CRL is older than a known one.

    If the known one is dated in the future, either its CA's clock or ours is wrong. CRL numbers then decide, but only
    to keep a revocation, because some CAs derive them from the clock too.
    """
    if fetched.last_update_utc >= known.last_update_utc:
        return False
    if known.last_update_utc <= now + SKEW:
        return True
    if _number_of(fetched) >= _number_of(known):
        return False
    return not {entry.serial_number for entry in known} <= {entry.serial_number for entry in fetched}


def _number_of(crl: x509.CertificateRevocationList) -> int:
    """Return the CRL number, or 0 if there is none."""
    return next((item.value.crl_number for item in crl.extensions if isinstance(item.value, x509.CRLNumber)), 0)


def claims_same_ca(first: x509.CertificateRevocationList, second: x509.CertificateRevocationList) -> bool:
    """Return whether two CRLs have exactly the same issuer name and key ID."""
    return first.issuer.public_bytes() == second.issuer.public_bytes() and key_id_of(first) == key_id_of(second)


def _scope(crl: x509.CertificateRevocationList) -> object:
    """Return the extension that limits a CRL to some of its CA's certificates, or None."""
    return next((item.value for item in crl.extensions if item.oid == ExtensionOID.ISSUING_DISTRIBUTION_POINT), None)


def is_signed_by(found: x509.CertificateRevocationList, issuer: x509.Certificate) -> bool:
    """Return whether a CA's key signed a CRL."""
    try:
        return found.is_signature_valid(issuer.public_key())  # type: ignore[arg-type]
    except TypeError, UnsupportedAlgorithm:
        return False


def is_good(
    certificate: x509.Certificate,
    issuer: x509.Certificate,
    server: str,
    trusted: Sequence[x509.Certificate],
    now: datetime,
    max_age_s: int,
) -> bool:
    """Return whether an OCSP server reports the certificate as good. Blocks. Raises Unavailable.

    trusted: responders besides the CA.
    max_age_s: the maximum age of a response's thisUpdate, or 0 for no limit before its nextUpdate.
    """
    ocsp_request = build_ocsp_request(certificate, issuer, hashes.SHA1())  # noqa: S303
    headers = (("Content-Type", "application/ocsp-request"),)
    body = ocsp_request.public_bytes(Encoding.DER)
    # Some responders, such as Vault's, send an error for another CA's certificate with a 4xx status.
    encoded = (
        fetch(
            _WHO_ANSWERS,
            server,
            "",
            body,
            headers,
            (400, 401),
            told=True,
            signed=True,
            read_only=True,
            silence_s=TIMEOUT_S,
        )
        or b""
    )
    try:
        response = load_ocsp_response(encoded)
        if response.response_status is not ocsp.OCSPResponseStatus.SUCCESSFUL:
            raise Rejected(f"{_WHO_ANSWERS} returned the error {response.response_status.name}")
        _check_signature(response, issuer, trusted, now)
        for single_response in response.responses:
            if single_response.serial_number != certificate.serial_number:
                continue
            about = build_ocsp_request(certificate, issuer, single_response.hash_algorithm)
            if single_response.issuer_key_hash != about.issuer_key_hash:  # serial numbers are unique only per CA
                continue
            status = single_response.certificate_status
            on_hold = single_response.revocation_reason is x509.ReasonFlags.certificate_hold
            if status is ocsp.OCSPCertStatus.REVOKED and not on_hold:
                return False  # revocation is permanent, so even an old response proves it
            max_age = timedelta(seconds=max_age_s)
            if max_age and now - single_response.this_update_utc > max_age:
                raise Rejected(f"the response of {_WHO_ANSWERS} is older than ocsp_this_update_max_age")
            expires_at = single_response.next_update_utc or single_response.this_update_utc + (max_age or FRESH)
            if not single_response.this_update_utc - SKEW <= now <= expires_at + SKEW:
                raise Rejected(f"the response of {_WHO_ANSWERS} is too old, or the clocks differ")
            if status is ocsp.OCSPCertStatus.UNKNOWN:
                raise Rejected(f"{_WHO_ANSWERS} does not know the certificate")
            return status is ocsp.OCSPCertStatus.GOOD
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        raise Rejected(f"the response of {_WHO_ANSWERS} is malformed") from None
    raise Rejected(f"the response of {_WHO_ANSWERS} does not cover the certificate")


def _check_signature(
    response: ocsp.OCSPResponse, issuer: x509.Certificate, trusted: Sequence[x509.Certificate], now: datetime
) -> None:
    """Raise Rejected unless the CA, a trusted responder or a delegated responder signed the response."""
    charged = [responder for responder in response.certificates if _is_authorized_responder(responder, issuer, now)]
    for signer in (issuer, *trusted, *charged):
        try:
            _verify(signer.public_key(), response)
        except InvalidSignature, TypeError:
            continue
        return
    raise Rejected(f"the response of {_WHO_ANSWERS} is not signed by the CA or an authorized responder")


def _is_authorized_responder(responder: x509.Certificate, issuer: x509.Certificate, now: datetime) -> bool:
    if not has_signed(issuer, responder):  # first, so that only the CA's own extensions are parsed
        return False
    try:
        usage = responder.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound, ValueError, TypeError:
        return False
    is_current = responder.not_valid_before_utc <= now <= responder.not_valid_after_utc
    return is_current and ExtendedKeyUsageOID.OCSP_SIGNING in usage


def _verify(key: object, response: ocsp.OCSPResponse) -> None:
    """Verify a response's signature. Raises InvalidSignature, or TypeError for an unsupported key type."""
    signature, said, algorithm = response.signature, response.tbs_response_bytes, response.signature_hash_algorithm
    if isinstance(key, ed25519.Ed25519PublicKey | ed448.Ed448PublicKey):
        key.verify(signature, said)
    elif isinstance(key, rsa.RSAPublicKey) and algorithm is not None:
        key.verify(signature, said, padding.PKCS1v15(), algorithm)
    elif isinstance(key, ec.EllipticCurvePublicKey) and algorithm is not None:
        key.verify(signature, said, ec.ECDSA(algorithm))
    else:
        raise TypeError
