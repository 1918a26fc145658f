"""Derives the policy parameters that would issue a certificate like an imported one. No I/O."""

import contextlib
from datetime import timedelta
from typing import Any

import msgspec
from cryptography import x509

from holdfast.common.certificates.x509_reader import parse_certificate, parse_csr
from holdfast.engines.pki import keys
from holdfast.engines.pki.issuance.name_validation import decode_utf8_string, to_idna
from holdfast.engines.pki.managed.fields import MONTHS_MAX
from holdfast.engines.pki.managed.model import BITS_MAX, SELF, UNKNOWN, ManagedCertificate, Policy
from holdfast.engines.pki.managed.policy_issuance import DN_NAMES
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_MONTH = timedelta(days=365.25) / 12
_ATTRIBUTE_NAMES = {x509.ObjectIdentifier(oid): name for oid, name in DN_NAMES.items()}
_USAGES = {
    "digital_signature": "digitalSignature",
    "content_commitment": "nonRepudiation",
    "key_encipherment": "keyEncipherment",
    "data_encipherment": "dataEncipherment",
    "key_agreement": "keyAgreement",
    "key_cert_sign": "keyCertSign",
    "crl_sign": "cRLSign",
}


def derive_parameters(certificate: x509.Certificate) -> dict[str, Any]:
    """Return a certificate's subject, names, key, usages and validity as parameters. Absent usages are None."""
    kind, bits = keys.type_and_bits(certificate.public_key())
    months = round((certificate.not_valid_after_utc - certificate.not_valid_before_utc) / _MONTH)
    usage = _find_extension(certificate, x509.KeyUsage)
    purposes = _find_extension(certificate, x509.ExtendedKeyUsage)
    attributes = [attribute.rfc4514_string(_ATTRIBUTE_NAMES) for attribute in certificate.subject]
    return {
        "issuer": UNKNOWN,
        "subject": ",".join(reversed(attributes)) or "CN=",
        "key_type": kind,
        "key_bits": min(bits, BITS_MAX),
        "months": min(max(months, 1), MONTHS_MAX),
        "key_usage": None if usage is None else tuple(name for flag, name in _USAGES.items() if getattr(usage, flag)),
        "purposes": None if purposes is None else tuple(oid.dotted_string for oid in purposes),
        **_derive_names(certificate),
    }


def policy_to_update(managed: ManagedCertificate) -> Policy:
    """Return the policy with any names that it is missing. Nobody has been authorized for those yet."""
    return msgspec.structs.replace(managed.policy, **find_missing_names(managed))


def with_renewal_policy(managed: ManagedCertificate) -> ManagedCertificate:
    """Return the certificate with a policy that has its names. Raises FailedPrecondition if a role must sign them."""
    if not find_missing_names(managed):
        return managed
    if managed.policy.issuer != SELF:
        raise FailedPrecondition(
            "a renewal would drop the imported certificate's alternative names, which its policy lacks: to add them,"
            " write the certificate's policy again with a token that may issue them with the role"
        )
    return managed.with_policy(policy_to_update(managed))


def find_missing_names(managed: ManagedCertificate) -> dict[str, Any]:
    """Return the current version's names as parameters, if it was imported without deriving them.

    Such a version is not pinned, and its policy has no names. No record says that it was imported, but a certificate
    that was requested here retains its CSR, which also shows whether names were removed from the policy on purpose.
    """
    if not managed.latest or managed.versions[managed.latest].content_type:
        return {}
    certificate = parse_certificate(managed.current.certificate)
    if any(getattr(managed.policy, field) for field in _derive_names(certificate)):
        return {}
    request = parse_csr(managed.pending.request) if managed.pending else None
    return _find_imported_names(certificate, request, managed.policy.issuer)


def _find_imported_names(
    certificate: x509.Certificate, request: x509.CertificateSigningRequest | None, issuer: str
) -> dict[str, Any]:
    """Return a certificate's names as parameters, unless the last CSR or a policy without names accounts for them."""
    if request and request.public_key() == certificate.public_key():
        return {}
    if request and _find_extension(request, x509.SubjectAlternativeName):
        return {}
    names = _derive_names(certificate)
    missing = {name.lower() for values in names.values() for name in values}
    if request or issuer != UNKNOWN:  # the mount repeats the common name when it signs
        common_names = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        missing -= {to_idna(str(name.value)).lower() for name in common_names}
    return names if missing else {}


def _derive_names(certificate: x509.Certificate) -> dict[str, tuple[str, ...]]:
    sans = x509.GeneralNames(_find_extension(certificate, x509.SubjectAlternativeName) or ())
    others = []
    for other in sans.get_values_for_type(x509.OtherName):
        with contextlib.suppress(InvalidArgument):  # a policy can only express strings
            others.append(f"{other.type_id.dotted_string};UTF8:{decode_utf8_string(other.value)}")
    return {
        "alt_names": (*sans.get_values_for_type(x509.DNSName), *sans.get_values_for_type(x509.RFC822Name)),
        "ip_sans": tuple(map(str, sans.get_values_for_type(x509.IPAddress))),
        "uri_sans": tuple(sans.get_values_for_type(x509.UniformResourceIdentifier)),
        "other_sans": tuple(others),
    }


def _find_extension[E: x509.ExtensionType](
    signed: x509.Certificate | x509.CertificateSigningRequest, kind: type[E]
) -> E | None:
    try:
        return signed.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, ValueError:
        return None
