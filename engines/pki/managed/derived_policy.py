"""Derives the policy parameters that would issue a certificate like an imported one. No I/O."""

from __future__ import annotations

import contextlib
from datetime import timedelta
from typing import Any, TypeVar

import msgspec
from cryptography import x509

from holdfast.engines.pki import keys
from holdfast.engines.pki.managed.fields import BITS_MAX, MONTHS_MAX
from holdfast.engines.pki.managed.model import UNKNOWN, ManagedCertificate, Policy
from holdfast.engines.pki.managed.policy_issuance import DN_NAMES
from holdfast.engines.pki.name_validation import decode_utf8_string
from holdfast.proto.errors import InvalidArgument

E = TypeVar("E", bound=x509.ExtensionType)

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
    """Return the policy, with the certificate's names if it was imported without deriving them.

    Such a version is not pinned. The names are added only in a request, whose caller is then authorized for them.
    """
    policy = managed.policy
    if policy.issuer != UNKNOWN or not managed.latest or managed.versions[managed.latest].content_type:
        return policy
    names: dict[str, Any] = _derive_names(x509.load_der_x509_certificate(managed.current.certificate))
    if managed.pending or any(getattr(policy, field) for field in names):
        return policy
    return msgspec.structs.replace(policy, **names)


def _derive_names(certificate: x509.Certificate) -> dict[str, tuple[str, ...]]:
    sans = _find_extension(certificate, x509.SubjectAlternativeName) or x509.SubjectAlternativeName(())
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


def _find_extension(certificate: x509.Certificate, kind: type[E]) -> E | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except (x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, ValueError):
        return None
