"""Building and signing of certificates, CSRs and CRLs. These functions use no storage and can run in a thread.

Each function that signs takes the private key last, as a `Signer` passes it.
String types and the order of extensions are Vault's, because Go's verifier compares names byte for byte.
"""

import ipaddress
import re
import warnings
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.name import _ASN1Type
from cryptography.x509.oid import NameOID

from holdfast.common.certificates.original_names import encode_with_names
from holdfast.common.certificates.x509_reader import csr_subject, names_of, parse_certificate, parse_csr
from holdfast.common.extended_key_usages import KEY_USAGES, normalize_usage
from holdfast.core.plugin.helpers.crypto.x509_names import extension_of
from holdfast.engines.pki import keys
from holdfast.engines.pki.issuance import certificate_policies as policies
from holdfast.engines.pki.issuers.ca_certificates import CaCertificate, parse_ca
from holdfast.engines.pki.records import Urls
from holdfast.proto.errors import InvalidArgument

Digest = hashes.SHA256 | hashes.SHA384 | hashes.SHA512
EncodedExtension = tuple[str, bool, bytes]

# Vault issues certificates whose subject exceeds RFC 5280's lengths. The library warns whenever it handles such a name.
warnings.filterwarnings("ignore", "Attribute's length must be", UserWarning)

USER_ID = x509.ObjectIdentifier("0.9.2342.19200300.100.1.1")

SUBJECT_ATTRIBUTES = {
    "country": NameOID.COUNTRY_NAME,
    "province": NameOID.STATE_OR_PROVINCE_NAME,
    "locality": NameOID.LOCALITY_NAME,
    "street_address": NameOID.STREET_ADDRESS,
    "postal_code": NameOID.POSTAL_CODE,
    "organization": NameOID.ORGANIZATION_NAME,
    "ou": NameOID.ORGANIZATIONAL_UNIT_NAME,
    "common_name": NameOID.COMMON_NAME,
    "serial_number": NameOID.SERIAL_NUMBER,
    "user_ids": USER_ID,
    "domain_components": NameOID.DOMAIN_COMPONENT,
    "email": NameOID.EMAIL_ADDRESS,
}
VAULT_ORDER, LEGACY_ORDER = "vault", "legacy"
SUBJECT_ORDERS = {
    VAULT_ORDER: tuple(SUBJECT_ATTRIBUTES),
    LEGACY_ORDER: (
        "domain_components",
        *("country", "organization", "ou", "locality", "province", "street_address", "postal_code"),
        *("user_ids", "common_name", "serial_number", "email"),
    ),
}
"""The order of a subject's attributes: Vault's, and that of Holdfast 0.2 and earlier. The order is part of the DN."""

_PRINTABLE = re.compile(r"[A-Za-z0-9 '()+,./:=?-]*")
"""ASN.1's PrintableString."""

_DIGESTS: dict[int, type[Digest]] = {256: hashes.SHA256, 384: hashes.SHA384, 512: hashes.SHA512}
SIGNATURE_BITS = (0, *_DIGESTS)

SIGNATURE_ALGORITHMS = {
    **{f"SHA{bits}WithRSA": ("rsa", bits, False) for bits in _DIGESTS},
    **{f"SHA{bits}WithRSAPSS": ("rsa", bits, True) for bits in _DIGESTS},
    **{f"ECDSAWithSHA{bits}": ("ec", bits, False) for bits in _DIGESTS},
    **dict.fromkeys(("Ed25519", "PureEd25519"), ("ed25519", 0, False)),
}
"""Vault's names of signature algorithms, each with its key type, hash size and whether it uses PSS."""

CA_USAGES = ("key_cert_sign", "crl_sign")
_ISSUER_EXTENSIONS = {
    x509.AuthorityKeyIdentifier.oid,
    x509.AuthorityInformationAccess.oid,
    x509.CRLDistributionPoints.oid,
    x509.FreshestCRL.oid,
}
"""The extensions that describe a certificate's issuer."""

_NOT_COPIED = {*_ISSUER_EXTENSIONS, x509.BasicConstraints.oid, x509.SubjectKeyIdentifier.oid}

KEEP_SUBJECT = x509.oid.AttributeOID.UNSTRUCTURED_NAME, b"existing CA: keep the encoding of the subject"
"""A CSR attribute for a CA whose subject is not encoded as Vault encodes it. Other signers ignore the attribute."""


class Subject(msgspec.Struct, frozen=True, kw_only=True):
    """The attributes of a certificate's subject.

    order: a key of SUBJECT_ORDERS. The legacy order also has the legacy string type, UTF8String.
    check_lengths: enforce RFC 5280's lengths of the common name (up to 64) and the country (2). Vault does not.
    """

    order: str = LEGACY_ORDER
    check_lengths: bool = True
    common_name: str = ""
    country: tuple[str, ...] = ()
    organization: tuple[str, ...] = ()
    ou: tuple[str, ...] = ()
    locality: tuple[str, ...] = ()
    province: tuple[str, ...] = ()
    street_address: tuple[str, ...] = ()
    postal_code: tuple[str, ...] = ()
    serial_number: str = ""
    user_ids: tuple[str, ...] = ()
    domain_components: tuple[str, ...] = ()
    email: tuple[str, ...] = ()
    source: bytes = b""
    """A DER certificate. If set, its subject replaces these attributes byte for byte."""


class SubjectAltNames(msgspec.Struct, frozen=True, kw_only=True):
    """Subject alternative names. `others` holds otherName entries as (OID, string) pairs."""

    dns: tuple[str, ...] = ()
    emails: tuple[str, ...] = ()
    ips: tuple[str, ...] = ()
    uris: tuple[str, ...] = ()
    others: tuple[tuple[str, str], ...] = ()


class SigningCa(msgspec.Struct, frozen=True, kw_only=True):
    """The signing CA. `certificate` is None for self-signing. `pss` selects PSS padding for RSA keys."""

    certificate: bytes | None = None
    signature_bits: int = 0
    pss: bool = False


class CertificateTemplate(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of a certificate to be signed.

    public: the public key as SubjectPublicKeyInfo DER.
    not_before, not_after: Unix times.
    request: a DER CSR. If set, its subject replaces `subject`.
    extensions: encoded extensions, as (OID, critical, value). Each replaces a generated extension with its OID.
    path_length: the maximum number of intermediate CAs below this CA, or -1 for no limit.
    constraints: whether a leaf certificate gets a basic constraints extension with CA:false.
    purposes: the extended key usages, as OIDs.
    policies: the certificate policies, in the format of `PolicyIdentifiers`.
    """

    public: bytes
    serial: int = 0
    not_before: int = 0
    not_after: int = 0
    subject: Subject = Subject()
    request: bytes = b""
    names: SubjectAltNames = SubjectAltNames()
    extensions: tuple[EncodedExtension, ...] = ()
    authority: bool = False
    path_length: int = -1
    constraints: bool = False
    key_usage: tuple[str, ...] = ()
    purposes: tuple[str, ...] = ()
    policies: tuple[str, ...] = ()
    urls: Urls = Urls()
    reencode_request: bool = False
    """Whether the subject of `request` gets Vault's string types, with one attribute in each component."""
    key_id: bytes = b""
    """The subject key identifier, if it is not the hash of the key."""
    name_constraints: EncodedExtension | None = None


class CrlEntry(NamedTuple):
    """A revoked certificate. `revoked` is a Unix time."""

    serial: int
    revoked: int
    extensions: tuple[EncodedExtension, ...] = ()


class CrlTemplate(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of a CRL to be signed.

    this_update, next_update: Unix times.
    base_number: the number of the base CRL for a delta CRL, or -1 for a complete CRL.
    """

    entries: tuple[CrlEntry, ...]
    this_update: int
    next_update: int
    number: int
    base_number: int = -1
    extensions: tuple[EncodedExtension, ...] = ()


def sign(plan: CertificateTemplate, authority: SigningCa, key: keys.PrivateKey) -> bytes:
    """Sign a certificate and return it in DER. Raise InvalidArgument if a value cannot be encoded in X.509."""
    public = keys.load_public(plan.public)
    signer = parse_ca(authority.certificate) if authority.certificate else None
    try:
        subject = subject_of(plan)
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(signer.subject if signer else subject)
            .public_key(public)  # type: ignore[arg-type]
            .serial_number(plan.serial)
            .not_valid_before(datetime.fromtimestamp(plan.not_before, UTC))
            .not_valid_after(datetime.fromtimestamp(plan.not_after, UTC))
        )
        replaced = {oid for oid, _, _ in plan.extensions}
        for extension, critical in _extensions(plan, public, signer, unnamed=not list(subject)):
            if extension.oid.dotted_string not in replaced:
                builder = builder.add_extension(extension, critical)
        builder = _add_extensions(builder, plan.extensions)
        if places := plan.urls.delta_crl_distribution_points:
            builder = builder.add_extension(x509.FreshestCRL(_distribution_points(places)), critical=False)
        certificate = builder.sign(
            key,
            digest(key, authority.signature_bits),
            rsa_padding=_padding(key, authority.signature_bits, pss=authority.pss),
        )
        if not (plan.authority or plan.request):
            _check_finished_names(parse_certificate(certificate.public_bytes(Encoding.DER)), plan)
    except (ValueError, TypeError, OverflowError) as error:
        raise InvalidArgument(f"the certificate cannot be encoded: {_reason(error)}") from None
    original = _original_subject(plan)
    issuer = signer.nonstandard_subject if signer else original
    return encode_with_names(certificate, key, issuer=issuer, subject=original)


def _check_finished_names(certificate: x509.Certificate, plan: CertificateTemplate) -> None:
    """Raise ValueError if a client would read a name in the certificate that the role has not checked."""
    checked = {
        NameOID.COMMON_NAME: (plan.subject.common_name,),
        NameOID.SERIAL_NUMBER: (plan.subject.serial_number,),
        USER_ID: plan.subject.user_ids,
    }
    if any(item.oid in checked and item.value not in checked[item.oid] for item in certificate.subject):
        raise ValueError("the subject changed")
    if not set(extension_of(certificate, x509.SubjectAlternativeName) or ()) <= set(_general_names(plan.names)):
        raise ValueError("an alternative name changed")


def _original_subject(plan: CertificateTemplate) -> bytes | None:
    """Return the encoded subject of a CA that must keep it."""
    if plan.subject.source:
        return names_of(plan.subject.source).subject
    return csr_subject(plan.request) if plan.authority and plan.request and not plan.reencode_request else None


def reissue(certificate: bytes, urls: Urls, issuer: bytes, key: keys.PrivateKey) -> bytes:
    """Sign a DER certificate with another CA, replacing only the issuer's name, key identifier and URLs.

    Raise InvalidArgument if a value cannot be encoded in X.509.
    """
    original = parse_certificate(certificate)
    signer = parse_ca(issuer)
    try:
        builder = x509.CertificateBuilder(
            issuer_name=signer.subject,
            subject_name=original.subject,
            public_key=original.public_key(),
            not_valid_before=original.not_valid_before_utc,
            not_valid_after=original.not_valid_after_utc,
            extensions=[extension for extension in original.extensions if extension.oid not in _ISSUER_EXTENSIONS],
        ).serial_number(original.serial_number)
        for extension, critical in ((signer.authority_id, False), *_url_extensions(urls)):
            builder = builder.add_extension(extension, critical)
        signed = builder.sign(key, digest(key, 0))
        return encode_with_names(signed, key, issuer=signer.nonstandard_subject, subject=names_of(certificate).subject)
    except (ValueError, TypeError, OverflowError) as error:
        raise InvalidArgument(f"the certificate cannot be encoded: {_reason(error)}", field="certificate") from None


def sign_crl(template: CrlTemplate, issuer: bytes, algorithm: str, key: keys.PrivateKey) -> bytes:
    """Sign a CRL and return it in DER. Raise InvalidArgument if a value cannot be encoded in X.509.

    algorithm: a name in SIGNATURE_ALGORITHMS, or "" for the key's default.
    """
    signer = parse_ca(issuer)
    signature_hash, rsa_padding = signature_options(key, algorithm)
    try:
        revoked = [
            _add_extensions(x509.RevokedCertificateBuilder(), entry.extensions)
            .serial_number(entry.serial)
            .revocation_date(datetime.fromtimestamp(entry.revoked, UTC))
            .build()
            for entry in template.entries
        ]
        builder = (
            x509.CertificateRevocationListBuilder(revoked_certificates=revoked)  # adding entries singly is quadratic
            .issuer_name(signer.subject)
            .last_update(datetime.fromtimestamp(template.this_update, UTC))
            .next_update(datetime.fromtimestamp(template.next_update, UTC))
            .add_extension(signer.authority_id, critical=False)
            .add_extension(x509.CRLNumber(template.number), critical=False)
        )
        builder = _add_extensions(builder, template.extensions)
        if template.base_number >= 0:
            builder = builder.add_extension(x509.DeltaCRLIndicator(template.base_number), critical=True)
        crl = builder.sign(key, signature_hash, rsa_padding=rsa_padding)
    except ValueError, OverflowError:
        raise InvalidArgument("the CRL cannot be encoded: a serial number, an OID or a time is not valid") from None
    return encode_with_names(crl, key, issuer=signer.nonstandard_subject)


def _add_extensions[
    Builder: (x509.CertificateBuilder, x509.CertificateRevocationListBuilder, x509.RevokedCertificateBuilder)
](builder: Builder, extensions: Iterable[EncodedExtension]) -> Builder:
    for oid, critical, value in extensions:
        builder = builder.add_extension(x509.UnrecognizedExtension(x509.ObjectIdentifier(oid), value), critical)
    return builder


def build_csr(plan: CertificateTemplate, authority: SigningCa, key: keys.PrivateKey) -> bytes:
    """Return a DER CSR with a template's subject, names, key usages and basic constraints.

    Raise InvalidArgument if a value cannot be encoded in X.509.
    """
    subject = plan.subject
    names = plan.names
    try:
        builder = x509.CertificateSigningRequestBuilder(name_of(subject))
        if subject.source:
            builder = builder.add_attribute(*KEEP_SUBJECT)
        sans = list(_general_names(names))
        if sans and not names.others:
            builder = builder.add_extension(x509.SubjectAlternativeName(sans), critical=False)
        if plan.key_usage:
            builder = builder.add_extension(_key_usage(plan.key_usage), critical=True)
        if names.others:
            builder = builder.add_extension(x509.SubjectAlternativeName(sans), critical=False)
        if plan.constraints:
            builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        csr = builder.sign(
            key,
            digest(key, authority.signature_bits),
            rsa_padding=_padding(key, authority.signature_bits, pss=authority.pss),
        )
    except (ValueError, TypeError) as error:
        raise InvalidArgument(f"the CSR cannot be encoded: {_reason(error)}") from None
    return encode_with_names(csr, key, subject=names_of(subject.source).subject if subject.source else None)


def digest(key: object, bits: int) -> Digest | None:
    """Return the signature hash, or None for Ed25519. If `bits` is 0, match an EC key's size; RSA uses SHA-256."""
    if isinstance(key, ec.EllipticCurvePrivateKey) and not bits:
        bits = 256 if key.key_size <= 256 else 384 if key.key_size <= 384 else 512
    return _DIGESTS[bits or 256]() if isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) else None


def signature_options(key: object, algorithm: str) -> tuple[Digest | None, padding.PSS | None]:
    """Return the hash and the RSA padding for a name in SIGNATURE_ALGORITHMS, or the key's defaults for ""."""
    _, bits, pss = SIGNATURE_ALGORITHMS[algorithm] if algorithm else ("", 0, False)
    return digest(key, bits), _padding(key, bits, pss=pss)


def algorithm_of(certificate: bytes) -> str:
    """Return the name in SIGNATURE_ALGORITHMS of the algorithm that signed a self-signed DER certificate."""
    parsed = parse_certificate(certificate)
    bits = parsed.signature_hash_algorithm.digest_size * 8 if parsed.signature_hash_algorithm else 0
    wanted = parse_ca(certificate).key_type, bits, isinstance(parsed.signature_algorithm_parameters, padding.PSS)
    return next(name for name, algorithm in SIGNATURE_ALGORITHMS.items() if algorithm == wanted)


def _padding(key: object, bits: int, *, pss: bool) -> padding.PSS | None:
    if not (pss and isinstance(key, rsa.RSAPrivateKey)):
        return None
    # Go's verifier requires the same hash for the message and for MGF1.
    return padding.PSS(padding.MGF1(_DIGESTS[bits or 256]()), padding.PSS.DIGEST_LENGTH)


def name_of(subject: Subject) -> x509.Name:
    """Convert a subject to an X.509 name. Raise ValueError if an attribute is invalid."""
    if subject.source:
        return parse_certificate(subject.source).subject
    parts = []
    for attribute in SUBJECT_ORDERS[subject.order]:
        value = getattr(subject, attribute)
        if not value:
            continue
        if attribute == "domain_components":  # ordered; a DN's string form begins with its last attribute
            oid = SUBJECT_ATTRIBUTES[attribute]
            parts += [[x509.NameAttribute(oid, item, _default_type(attribute, item))] for item in reversed(value)]
            continue
        values = [value] if isinstance(value, str) else dict.fromkeys(value)
        attributes = [
            x509.NameAttribute(
                SUBJECT_ATTRIBUTES[attribute],
                item,
                _string_type(item) if subject.order == VAULT_ORDER else _default_type(attribute, item),
                _validate=subject.check_lengths,
            )
            for item in values
        ]
        parts += [[item] for item in attributes] if attribute == "user_ids" else [attributes]
    return x509.Name(map(x509.RelativeDistinguishedName, parts))


def subject_of(plan: CertificateTemplate) -> x509.Name:
    """Return the subject that a template's certificate gets. Raise ValueError if an attribute is invalid."""
    if plan.subject.source or not plan.request:
        return name_of(plan.subject)
    name = parse_csr(plan.request).subject
    if not plan.reencode_request:
        return name
    return x509.Name(
        x509.NameAttribute(item.oid, item.value, _string_type(item.value), _validate=False)
        if isinstance(item.value, str)
        else item
        for item in name
    )


def _default_type(attribute: str, text: str) -> _ASN1Type | None:
    """Return None for the attribute's own string type, unless that is IA5String and the text is not ASCII."""
    return _ASN1Type.UTF8String if attribute in ("domain_components", "email") and not text.isascii() else None


def _string_type(text: str) -> _ASN1Type:
    return _ASN1Type.PrintableString if _PRINTABLE.fullmatch(text) else _ASN1Type.UTF8String


def encode_extension(value: x509.ExtensionType, *, critical: bool) -> EncodedExtension:
    """Encode an extension for `CertificateTemplate.extensions`."""
    return value.oid.dotted_string, critical, value.public_bytes()


def copy_extensions(
    csr: x509.CertificateSigningRequest, key_usage: Sequence[str] = (), constraints: EncodedExtension | None = None
) -> tuple[EncodedExtension, ...]:
    """Return the CSR's extensions, except those that the issuer controls.

    key_usage, constraints: take the places of the CSR's key usage and name constraints, which are otherwise omitted.
    """
    replacements = {
        x509.KeyUsage.oid: encode_extension(_key_usage(key_usage), critical=True) if key_usage else None,
        x509.NameConstraints.oid: constraints,
    }
    copied = (
        replacements.get(extension.oid, encode_extension(extension.value, critical=extension.critical))
        for extension in csr.extensions
        if extension.oid not in _NOT_COPIED
    )
    return tuple(filter(None, copied))


def with_other_names(plan: CertificateTemplate, others: tuple[tuple[str, str], ...]) -> CertificateTemplate:
    """Add other names to the alternative names that a template has copied from a CSR."""
    names = msgspec.structs.replace(plan.names, others=(*others, *plan.names.others))
    added = encode_extension(x509.SubjectAlternativeName(list(_general_names(names))), critical=False)
    kept = (extension for extension in plan.extensions if extension[0] != added[0])
    return msgspec.structs.replace(plan, names=names, extensions=(*kept, added))


def csr_key_usage(csr: x509.CertificateSigningRequest) -> tuple[str, ...]:
    """Return the names of the key usages that a CSR requests, except those of a CA."""
    try:
        requested = csr.extensions.get_extension_for_class(x509.KeyUsage).value
    except x509.ExtensionNotFound:
        return ()
    return tuple(
        name
        for name, attribute in KEY_USAGES.items()
        if name not in ("certsign", "crlsign")
        and (requested.key_agreement or not name.endswith("only"))  # otherwise the library raises
        and getattr(requested, attribute)
    )


def usages(names: Iterable[str]) -> tuple[str, ...]:
    """Convert key usage names to `x509.KeyUsage` argument names. Unknown names are ignored, as in Vault."""
    return tuple(KEY_USAGES[name] for name in map(normalize_usage, names) if name in KEY_USAGES)


def _key_usage(names: Iterable[str]) -> x509.ExtensionType:
    """Encode key usages. Unlike `x509.KeyUsage`, allow encipherOnly and decipherOnly without keyAgreement."""
    bits = "".join("1" if name in names else "0" for name in KEY_USAGES.values()).rstrip("0")
    unused = -len(bits) % 8
    value = (int(bits, 2) << unused).to_bytes((len(bits) + unused) // 8)
    return x509.UnrecognizedExtension(x509.KeyUsage.oid, bytes((0x03, len(value) + 1, unused)) + value)


def _extensions(
    plan: CertificateTemplate, public: PublicKeyTypes, signer: CaCertificate | None, *, unnamed: bool
) -> Iterable[tuple[x509.ExtensionType, bool]]:
    if usage := (*CA_USAGES, *plan.key_usage) if plan.authority else plan.key_usage:
        yield _key_usage(usage), True
    if plan.purposes:
        yield x509.ExtendedKeyUsage([x509.ObjectIdentifier(item) for item in plan.purposes]), False
    if plan.authority:
        yield x509.BasicConstraints(ca=True, path_length=None if plan.path_length < 0 else plan.path_length), True
    elif plan.constraints:
        yield x509.BasicConstraints(ca=False, path_length=None), True
    key_id = plan.key_id or x509.SubjectKeyIdentifier.from_public_key(public).digest  # type: ignore[arg-type]
    yield x509.SubjectKeyIdentifier(key_id), False
    yield signer.authority_id if signer else x509.AuthorityKeyIdentifier(key_id, None, None), False
    yield from _access_extension(plan.urls)
    # Vault encodes other names and policy qualifiers itself, so they follow the extensions that Go encodes.
    last: list[tuple[x509.ExtensionType, bool]] = []
    if sans := list(_general_names(plan.names)):
        if plan.names.others:
            last.append((x509.SubjectAlternativeName(sans), unnamed))
        else:
            yield x509.SubjectAlternativeName(sans), unnamed
    if plan.policies:
        information = [policies.policy_information(item) for item in plan.policies]
        if any(item.startswith("{") for item in plan.policies):
            last.append((x509.CertificatePolicies(information), False))
        else:
            yield x509.CertificatePolicies(information), False
    if plan.name_constraints:
        _, critical, value = plan.name_constraints
        yield x509.UnrecognizedExtension(x509.NameConstraints.oid, value), critical
    if plan.urls.crl_distribution_points:
        yield x509.CRLDistributionPoints(_distribution_points(plan.urls.crl_distribution_points)), False
    yield from last


def _url_extensions(urls: Urls) -> Iterable[tuple[x509.ExtensionType, bool]]:
    """Yield the AIA, CRL distribution points and freshest CRL extensions."""
    yield from _access_extension(urls)
    if urls.crl_distribution_points:
        yield x509.CRLDistributionPoints(_distribution_points(urls.crl_distribution_points)), False
    if urls.delta_crl_distribution_points:
        yield x509.FreshestCRL(_distribution_points(urls.delta_crl_distribution_points)), False


def _access_extension(urls: Urls) -> Iterable[tuple[x509.ExtensionType, bool]]:
    kinds = (
        (x509.oid.AuthorityInformationAccessOID.OCSP, urls.ocsp_servers),
        (x509.oid.AuthorityInformationAccessOID.CA_ISSUERS, urls.issuing_certificates),
    )
    access = [
        x509.AccessDescription(kind, x509.UniformResourceIdentifier(url))
        for kind, locations in kinds
        for url in locations
    ]
    if access:
        yield x509.AuthorityInformationAccess(access), False


def _distribution_points(places: Iterable[str]) -> list[x509.DistributionPoint]:
    return [x509.DistributionPoint([x509.UniformResourceIdentifier(url)], None, None, None) for url in places]


def _general_names(names: SubjectAltNames) -> Iterable[x509.GeneralName]:
    for kind, text in names.others:
        yield x509.OtherName(x509.ObjectIdentifier(kind), _utf8_string(text))
    yield from map(x509.DNSName, names.dns)
    yield from map(x509.RFC822Name, names.emails)
    yield from (x509.IPAddress(ipaddress.ip_address(address)) for address in names.ips)
    yield from map(x509.UniformResourceIdentifier, names.uris)


def _utf8_string(text: str) -> bytes:
    """Encode a string as a DER UTF8String."""
    value = text.encode()
    length = len(value)
    if length < 128:
        return bytes((0x0C, length)) + value
    size = length.to_bytes((length.bit_length() + 7) // 8)
    return bytes((0x0C, 0x80 | len(size))) + size + value


def _reason(error: Exception) -> str:
    """Describe an encoding error without the library's message, which may quote a value."""
    text = str(error)
    if "length" in text.lower():
        return "a subject attribute has an invalid length (a common name has up to 64 characters, and a country 2)"
    return "a name, an OID or a time is not valid in X.509"
