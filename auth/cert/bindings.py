"""Checks a client certificate's chain, names and extensions against a role."""

import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Annotated, Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import verification
from cryptography.x509.oid import NameOID

from holdfast.auth.cert.chains import CHAIN_MAX, UNREADABLE, is_authority, verify_chain
from holdfast.auth.cert.ocsp_check import SERVERS_MAX
from holdfast.auth.common.alias_names import is_valid_alias
from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.common.roles import AnyRole, Constraints, empty_risks, never_matches, template_risks
from holdfast.common.certificates.x509_loading import has_signed, load_pem_certificate
from holdfast.common.certificates.x509_reader import NORMALIZED_BYTES_MAX
from holdfast.common.descriptions import DISPLAY_NAME_BYTES_MAX
from holdfast.common.insecure import Risk
from holdfast.core.plugin import Boolean, Duration, IfEmpty, Integer, Text, Texts
from holdfast.core.plugin.declared import NULL_UNTIL_WRITTEN, Written, no_effect
from holdfast.core.plugin.forms import matches
from holdfast.core.plugin.presentation import Format
from holdfast.proto.errors import InvalidArgument

NAME_BYTES_MAX = 512
"""The length limit of the name that becomes the entity alias."""

_PEM_BYTES_MAX = 64 * 1024
_BLOCK = re.compile("-----BEGIN (?:TRUSTED |X509 )?CERTIFICATE-----[^-]+-----END (?:TRUSTED |X509 )?CERTIFICATE-----")
_STRINGS = frozenset((0x0C, 0x12, 0x13, 0x14, 0x16, 0x1B))
"""The ASN.1 tags of UTF8String, NumericString, PrintableString, T61String, IA5String and GeneralString."""

_HEX = "hex:"
_OID = r"[012](\.(0|[1-9][0-9]*))+"
_FORMS = {
    "allowed_dns_sans": (r"[ -~]+", "of a DNS name in ASCII (Punycode)"),
    "allowed_email_sans": (r".*[@*].*", "NAME@DOMAIN"),
    "allowed_uri_sans": (r".*[:*].*", "SCHEME:REST"),
    "required_extensions": (rf"{_OID}:.*|{_HEX}{_OID}:[0-9a-fA-F*]+", "OID:VALUE or hex:OID:HEX, with a dotted OID"),
    "allowed_metadata_extensions": (_OID, "of a dotted OID"),
}
"""For each role parameter, the regular expression and the description of the entries that can match."""


def _names(help_: str) -> Texts:
    return Constraints(f"Allowed {help_}. The certificate must match at least one; * matches any characters.")


class Role(AnyRole, frozen=True, kw_only=True):
    """A role of the `cert` auth method: a trusted certificate and constraints on clients."""

    certificate: Annotated[
        str,
        Text(
            "PEM-encoded CA certificate to trust, or a single client certificate.",
            bytes_max=_PEM_BYTES_MAX,
            value_format=Format.MULTILINE,
        ),
    ] = ""
    allowed_names: Annotated[tuple[str, ...], _names("common names, DNS SANs or email SANs"), NULL_UNTIL_WRITTEN] = ()
    allowed_common_names: Annotated[tuple[str, ...], _names("common names"), NULL_UNTIL_WRITTEN] = ()
    allowed_dns_sans: Annotated[tuple[str, ...], _names("DNS SANs"), NULL_UNTIL_WRITTEN] = ()
    allowed_email_sans: Annotated[tuple[str, ...], _names("email SANs"), NULL_UNTIL_WRITTEN] = ()
    allowed_uri_sans: Annotated[tuple[str, ...], _names("URIs"), NULL_UNTIL_WRITTEN] = ()
    allowed_organizational_units: Annotated[tuple[str, ...], _names("organizational units"), NULL_UNTIL_WRITTEN] = ()
    allowed_organizations: Annotated[tuple[str, ...], _names("organizations"), NULL_UNTIL_WRITTEN] = ()
    required_extensions: Annotated[
        tuple[str, ...],
        Constraints(
            "Extensions that the certificate must have, as OID:VALUE or hex:OID:DER; * in a value matches any"
            " characters.",
            value_format=Format.LINES,
        ),
        NULL_UNTIL_WRITTEN,
    ] = ()
    allowed_metadata_extensions: Annotated[
        tuple[str, ...],
        Texts("OIDs of the extensions to copy into token metadata.", distinct=False, if_empty=IfEmpty.NOTHING),
        NULL_UNTIL_WRITTEN,
    ] = ()
    display_name: Annotated[
        str, Text("Display name of the role's tokens. Defaults to the role's name.", bytes_max=DISPLAY_NAME_BYTES_MAX)
    ] = ""
    ocsp_enabled: Annotated[bool, Boolean("Check the certificate's revocation status with OCSP at each login.")] = False
    ocsp_servers_override: Annotated[
        tuple[str, ...],
        Texts(
            "URLs of the OCSP servers, which are tried in order. Defaults to those in the certificates.",
            count_max=SERVERS_MAX,
            distinct=False,
            if_empty=IfEmpty.NOTHING,
        ),
        NULL_UNTIL_WRITTEN,
    ] = ()
    ocsp_ca_certificates: Annotated[
        str,
        Text(
            "PEM-encoded certificates that may sign OCSP responses, in addition to the issuing CA.",
            bytes_max=_PEM_BYTES_MAX,
            value_format=Format.MULTILINE,
        ),
    ] = ""
    ocsp_fail_open: Annotated[
        bool, Boolean("Allow the login if the OCSP servers give no valid response.", null_value=False)
    ] = False
    ocsp_query_all_servers: Annotated[bool, Boolean("Require every OCSP server to report the certificate as good.")] = (
        False
    )
    ocsp_this_update_max_age: Annotated[
        int, Duration("Maximum age of an OCSP response (thisUpdate); 0 for no limit before its nextUpdate.")
    ] = 0
    ocsp_max_retries: Annotated[int, Integer(no_effect("the client retries a failed login"))] = 4
    written: Written = ()


class ClientCertificate:
    """A parsed client certificate and its chain. The constructor raises LoginRejected for a malformed certificate."""

    def __init__(self, chain: Sequence[str]) -> None:
        """Parse a PEM chain that begins with the client's certificate."""
        try:
            self.certificate, *self.others = _load_chain(chain)
            subject = self.certificate.subject
            self.common_name = next(
                (_text(attribute) for attribute in subject.get_attributes_for_oid(NameOID.COMMON_NAME)), ""
            )
            self.organizations = [
                _text(attribute) for attribute in subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
            ]
            self.units = [
                _text(attribute) for attribute in subject.get_attributes_for_oid(NameOID.ORGANIZATIONAL_UNIT_NAME)
            ]
            sans = self.extension(x509.SubjectAlternativeName)
            self.dns, self.emails, self.uris = (
                list(sans.get_values_for_type(kind)) if sans is not None else []
                for kind in (x509.DNSName, x509.RFC822Name, x509.UniformResourceIdentifier)
            )
            self.key_id = getattr(self.extension(x509.SubjectKeyIdentifier), "digest", b"")
            self.authority_key_id = getattr(self.extension(x509.AuthorityKeyIdentifier), "key_identifier", None) or b""
        except UNREADABLE:
            raise LoginRejected("the certificate is malformed") from None

    def extension(self, kind: type[Any]) -> Any:
        """Return an extension's value, or None if it is absent."""
        try:
            return self.certificate.extensions.get_extension_for_class(kind).value
        except x509.ExtensionNotFound:
            return None

    def text_of(self, oid: str, *, as_hex: bool = False) -> str | None:
        """Return the value of a string extension, or any extension's DER in hexadecimal. None if it is absent."""
        for extension in self.certificate.extensions:
            if extension.oid.dotted_string == oid:
                der = extension.value.public_bytes()
                return der.hex() if as_hex else _string(der)
        return None

    @property
    def name(self) -> str:
        """The common name, or else the first SAN. Raises LoginRejected."""
        name = next(iter((*filter(None, [self.common_name]), *self.uris, *self.dns, *self.emails)), "")
        if not is_valid_alias(name, NAME_BYTES_MAX):
            raise LoginRejected("the certificate has no name, or its name is too long or has control characters")
        return name


def _load_chain(chain: Sequence[str]) -> list[x509.Certificate]:
    if sum(map(len, chain)) > NORMALIZED_BYTES_MAX:  # anyone can send a chain, so the limit applies to all of it
        return [x509.load_pem_x509_certificate(pem.encode()) for pem in chain]  # noqa: TID251
    return [load_pem_certificate(pem) for pem in chain]


def read(pem: str, field: str) -> list[x509.Certificate]:
    """Parse one or more PEM certificates. Raises InvalidArgument."""
    try:
        certificates = [load_pem_certificate(block) for block in _BLOCK.findall(pem)]
    except UNREADABLE:
        certificates = []
    if not certificates:
        raise InvalidArgument(f"{field} contains no PEM-encoded certificate", field=field)
    return certificates


def pem_of(certificate: x509.Certificate) -> str:
    """Return the canonical PEM encoding of a certificate."""
    return certificate.public_bytes(Encoding.PEM).decode()


def chain_to(
    trusted: Sequence[x509.Certificate], presented: ClientCertificate, now: datetime
) -> Sequence[x509.Certificate]:
    """Verify a client certificate and return its chain up to the role's certificate. Raises LoginRejected."""
    own = presented.certificate
    ended = not own.not_valid_before_utc <= now <= own.not_valid_after_utc
    try:
        if is_authority(trusted[0]):
            return verify_chain(own, presented.others, trusted, now)
        above = [candidate for candidate in (*trusted[1:], *presented.others) if has_signed(candidate, own)]
    except verification.VerificationError:
        why = (
            "the certificate has expired or is not valid yet"
            if ended
            else "the certificate does not chain to a CA of the role, is outside a CA's constraints, or is not"
            " valid for client authentication"
        )
        raise LoginRejected(why) from None
    except UNREADABLE:
        raise LoginRejected("a certificate in the chain is malformed") from None
    if own != trusted[0]:  # the role pins one certificate
        raise LoginRejected("the certificate is not the role's certificate")
    if ended:
        raise LoginRejected("the certificate has expired or is not valid yet")
    return own, *above[:1]


def complete_chain(chain: Sequence[x509.Certificate], known: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """Extend a chain above its trust anchor with the known CAs that signed it: any of them may have revoked it."""
    complete = list(chain)
    while len(complete) < CHAIN_MAX:
        issuer = next(
            (candidate for candidate in known if candidate not in complete and has_signed(candidate, complete[-1])),
            None,
        )
        if issuer is None:
            break
        complete.append(issuer)
    return complete


def check(role: Role, presented: ClientCertificate) -> None:
    """Raise LoginRejected unless the certificate has the names and extensions that the role requires."""
    every = (presented.common_name, *presented.dns, *presented.emails)
    for field, names in (
        ("allowed_names", every),
        ("allowed_common_names", (presented.common_name,)),
        ("allowed_dns_sans", presented.dns),
        ("allowed_email_sans", presented.emails),
        ("allowed_uri_sans", presented.uris),
        ("allowed_organizational_units", presented.units),
        ("allowed_organizations", presented.organizations),
    ):
        allowed = getattr(role, field)
        if allowed and not any(matches(pattern, name) for pattern in allowed for name in names if name):
            raise LoginRejected(f"the certificate does not match {field}")
    for wanted in role.required_extensions:
        as_hex = wanted.startswith(_HEX)
        oid, _, pattern = wanted.removeprefix(_HEX).partition(":")
        value = presented.text_of(oid, as_hex=as_hex)
        if value is None or not matches(pattern.lower() if as_hex else pattern, value):
            raise LoginRejected(f"the extension {oid} does not match required_extensions")


def pattern_risks(role: Role) -> Iterator[Risk]:
    """Yield a risk for each parameter with a pattern that can match no certificate."""
    for name, (valid, form) in _FORMS.items():
        if not all(re.fullmatch(valid, pattern, re.DOTALL) for pattern in getattr(role, name)):
            yield never_matches(name, "it is malformed", f"use the form {form}")
    for name in role.__struct_fields__:
        if name.startswith("allowed_"):
            yield from template_risks(name, getattr(role, name))
            yield from empty_risks(name, getattr(role, name))


def metadata(role: Role, name: str, presented: ClientCertificate) -> Mapping[str, str]:
    """Return the token metadata. name: the role's name."""
    extensions = {oid.replace(".", "-"): presented.text_of(oid) for oid in role.allowed_metadata_extensions}
    return {
        "cert_name": name,
        "common_name": presented.name,
        "serial_number": str(presented.certificate.serial_number),
        "subject_key_id": presented.key_id.hex(":"),
        "authority_key_id": presented.authority_key_id.hex(":"),
        **{key: value for key, value in extensions.items() if value is not None},
    }


def _text(attribute: x509.NameAttribute[Any]) -> str:
    value = attribute.value
    return value if isinstance(value, str) else value.decode("latin-1")


def _string(der: bytes) -> str:
    """Decode a DER string. Returns "" for other types."""
    if len(der) < 2 or der[0] not in _STRINGS:
        return ""
    begins = 2 if der[1] < 0x80 else 2 + (der[1] & 0x7F)
    return der[begins:].decode("utf-8", "replace")
