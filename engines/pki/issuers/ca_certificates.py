"""The values of a CA certificate that every issuance needs. They are public, and cached by the certificate's DER."""

import functools
from dataclasses import dataclass

from cryptography import x509

from holdfast.common.certificates.x509_reader import names_of, parse_certificate
from holdfast.engines.pki import keys

_CACHED_MAX = 256


@dataclass(frozen=True)
class CaCertificate:
    """A parsed CA certificate.

    not_after: the expiry as a Unix time.
    authority_id: the authority key identifier of the certificates and CRLs that the CA signs.
    fast_key: whether `keys.is_fast` holds for the CA's key.
    """

    subject: x509.Name
    nonstandard_subject: bytes | None
    """The original encoding of the subject, if `subject` is encoded differently."""
    not_after: int
    authority_id: x509.AuthorityKeyIdentifier
    has_name_constraints: bool
    fast_key: bool
    key_type: str


@functools.lru_cache(maxsize=_CACHED_MAX)
def parse_ca(der: bytes) -> CaCertificate:
    """Parse a stored CA certificate."""
    certificate = parse_certificate(der)
    key_type, bits = keys.type_and_bits(certificate.public_key())
    original = names_of(der).subject
    return CaCertificate(
        subject=certificate.subject,
        nonstandard_subject=None if original == certificate.subject.public_bytes() else original,
        not_after=int(certificate.not_valid_after_utc.timestamp()),
        authority_id=_authority_id(certificate),
        has_name_constraints=any(extension.oid == x509.NameConstraints.oid for extension in certificate.extensions),
        fast_key=keys.is_fast(key_type, bits),
        key_type=key_type,
    )


def _authority_id(signer: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    try:
        subject_key_id = signer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(subject_key_id)
    except x509.ExtensionNotFound:
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())  # type: ignore[arg-type]
