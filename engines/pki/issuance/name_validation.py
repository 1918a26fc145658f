"""Validation of common names and subject alternative names (SANs) against a role.

The rules are Vault's. Host names and email addresses are compared case-insensitively.
"""

import ipaddress
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import idna
import msgspec
from cryptography import x509

from holdfast.common.insecure import is_loopback
from holdfast.core.plugin import Boolean, Caller, Field, IfEmpty, Text, Texts
from holdfast.core.plugin.forms import matches
from holdfast.core.plugin.helpers.identity_templates import check_template, expand
from holdfast.engines.pki.role import SUBJECT, Role
from holdfast.engines.pki.x509_builder import USER_ID, Subject, SubjectAltNames
from holdfast.proto.errors import InvalidArgument

NAME_FIELDS: Mapping[str, Field] = {
    "common_name": Text("The common name: the host name or email address that the certificate is for."),
    "alt_names": Texts("DNS and email subject alternative names.", if_empty=IfEmpty.NOTHING),
    "ip_sans": Texts("IP subject alternative names.", if_empty=IfEmpty.NOTHING),
    "uri_sans": Texts("URI subject alternative names.", if_empty=IfEmpty.NOTHING),
    "other_sans": Texts("Other subject alternative names, as OID;UTF8:TEXT.", if_empty=IfEmpty.NOTHING),
    "exclude_cn_from_sans": Boolean("Do not add the common name to the subject alternative names.", default=False),
    "serial_number": Text("The serialNumber attribute of the subject, such as a device's serial number."),
    "user_ids": Texts("The userID attributes of the subject.", if_empty=IfEmpty.NOTHING),
}

_LABEL = r"[a-z0-9]([a-z0-9_-]*[a-z0-9])?"
_LABEL_LENGTH_MAX = 63
_HOST = re.compile(rf"({_LABEL}\.)*{_LABEL}\.?")
_WILDCARD = re.compile(rf"(\*|{_LABEL}\*|\*{_LABEL}|{_LABEL}\*{_LABEL})\.(?P<rest>.+)")
_OTHER = re.compile(r"(?P<kind>[0-9]+(\.[0-9]+)+);utf-?8:(?P<text>.+)", re.IGNORECASE | re.DOTALL)


def common_name(role: Role, name: str, caller: Caller) -> str:
    """Return the common name if the role allows it. Otherwise raise InvalidArgument."""
    if not name:
        if role.require_cn:
            raise InvalidArgument(
                "the common_name field is required: send a name, or set require_cn=false on the role",
                field="common_name",
            )
        return ""
    if "disabled" in role.cn_validations:
        return name
    kind = "email" if "@" in name else "hostname"
    if kind not in role.cn_validations:
        raise InvalidArgument(
            "this type of common_name is not allowed by this role: see cn_validations", field="common_name"
        )
    if not _allowed(role, name, caller):
        raise InvalidArgument("the common name is not allowed by this role", field="common_name")
    return name


def names(role: Role, requested: SubjectAltNames, cn: str, caller: Caller, *, repeat_cn: bool) -> SubjectAltNames:
    """Return the certificate's SANs, including the common name `cn` if `repeat_cn` is set.

    Raise InvalidArgument if the role does not allow one of them.
    """
    sans = with_common_name(requested, cn if repeat_cn else "")
    dns, emails = sans.dns, sans.emails
    # This includes the common name: even if cn_validations is disabled, it must be allowed to become a SAN.
    if not all(_allowed(role, name, caller) for name in (*dns, *emails)):
        # The name is not quoted: the audit log hashes a request's values, but not its error.
        raise InvalidArgument(
            "a subject alternate name is not allowed by this role: compare each DNS name and email address with the"
            " role's allowed_domains, allow_subdomains, allow_bare_domains and allow_wildcard_certificates",
            field="alt_names",
        )
    if any(len(label) > _LABEL_LENGTH_MAX for name in dns for label in to_idna(name).split(".")):
        raise InvalidArgument(
            f"a DNS name has an invalid label: each label can have up to {_LABEL_LENGTH_MAX} characters",
            field="common_name",
        )
    if requested.ips and not role.allow_ip_sans and not _is_allowed_loopback(role, requested.ips):
        raise InvalidArgument("IP addresses are not allowed by this role: it needs allow_ip_sans=true", field="ip_sans")
    uris = [expand(pattern, caller) if role.allowed_uri_sans_template else pattern for pattern in role.allowed_uri_sans]
    _check_each("uri_sans", requested.uris, [pattern for pattern in uris if pattern is not None])
    _check_each(
        "other_sans",
        [f"{kind};utf8:{text}" for kind, text in requested.others],
        map(_normalize_other_san, role.allowed_other_sans),
    )
    return sans


def with_common_name(requested: SubjectAltNames, cn: str) -> SubjectAltNames:
    """Add a common name that is a host name or an email address to the SANs, and sort them as Vault does."""
    return msgspec.structs.replace(
        requested,
        dns=tuple(sorted(set(map(_to_idna_with_case, (*requested.dns, *([cn] if is_host(cn) else ())))))),
        emails=tuple(sorted(set(map(to_idna, (*requested.emails, *([cn] if "@" in cn else ())))))),
    )


def subject(role: Role, data: Mapping[str, Any], cn: str) -> Subject:
    """Build the subject from the common name, the request's serial_number and user_ids, and the role's attributes.

    Raise InvalidArgument if the role does not allow the serial number or a user id.
    """
    serial, users = data["serial_number"], data["user_ids"]
    _check_each("serial_number", [serial] if serial else [], role.allowed_serial_numbers)
    _check_each("user_ids", users, role.allowed_user_ids)
    attributes = {name: getattr(role, name) for name in SUBJECT}
    return Subject(
        check_lengths=False,
        order=role.subject_order,
        common_name=cn,
        serial_number=serial,
        user_ids=users,
        **attributes,
    )


def parse_requested_sans(data: Mapping[str, Any]) -> SubjectAltNames:
    """Parse the SANs in the request parameters. Raise InvalidArgument if any is malformed."""
    others = [_OTHER.fullmatch(san) for san in data["other_sans"]]
    if not all(others):
        raise InvalidArgument("other_sans must be OID;UTF8:TEXT", field="other_sans")
    try:
        ips = tuple(str(_unmapped(ipaddress.ip_address(san))) for san in data["ip_sans"])
    except ValueError:
        raise InvalidArgument("ip_sans contains an invalid IP address", field="ip_sans") from None
    return SubjectAltNames(
        dns=tuple(san for san in data["alt_names"] if "@" not in san),
        emails=tuple(san for san in data["alt_names"] if "@" in san),
        ips=ips,
        uris=data["uri_sans"],
        others=tuple((san["kind"], san["text"]) for san in others if san),
    )


def _unmapped(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> object:
    """Return the IPv4 address of an address such as ::ffff:10.0.0.1, or else the address itself."""
    return getattr(address, "ipv4_mapped", None) or address


def check_other_sans(role: Role) -> None:
    """Raise InvalidArgument if an entry of allowed_other_sans is malformed."""
    if not all(pattern == "*" or _OTHER.fullmatch(pattern) for pattern in role.allowed_other_sans):
        raise InvalidArgument("each entry of allowed_other_sans must be * or OID;UTF8:TEXT", field="allowed_other_sans")


def check_patterns(role: Role) -> None:
    """Raise InvalidArgument if the role contains a pattern or template that can never match."""
    for field in ("allowed_uri_sans", "allowed_other_sans", "allowed_serial_numbers", "allowed_user_ids"):
        for pattern in getattr(role, field):
            check_template(field, pattern, enabled=getattr(role, f"{field}_template", None))
    check_other_sans(role)
    if role.allow_any_name:  # allowed_domains is not consulted
        return
    samples = [
        check_template("allowed_domains", domain, enabled=role.allowed_domains_template)
        for domain in role.allowed_domains
    ]
    for domain, sample in zip(role.allowed_domains, samples, strict=True):
        if "*" not in domain and sample == domain:
            continue
        # Roles often list *.example.com beside example.com. That is harmless if the role allows the wildcard anyway.
        parent = sample.removeprefix("*.")
        reduced = msgspec.structs.replace(role, allowed_domains=(sample, parent) if parent in samples else (sample,))
        if not any(_allowed(reduced, name, Caller()) for name in (sample, f"a.{sample}", sample.replace("*", "a"))):
            raise InvalidArgument(
                "an entry of allowed_domains can never match: * needs allow_glob_domains=true, a template needs"
                " allow_bare_domains or allow_subdomains, and the rest of the entry must be valid in a host name",
                field="allowed_domains",
            )


def _allowed(role: Role, name: str, caller: Caller) -> bool:
    name = to_idna(name).lower()
    user, at, host = name.rpartition("@")
    if at and (not user or "@" in user):
        return False
    if not name.isprintable():  # C programs would truncate the name at a NUL byte
        return False
    wildcard = _WILDCARD.fullmatch(host)
    if wildcard and not role.allow_wildcard_certificates:
        return False
    base = wildcard["rest"] if wildcard else host
    if "*" in base or (at and wildcard):  # only one wildcard, in the first label of a host name
        return False
    if role.enforce_hostnames and ("_" in host or not _HOST.fullmatch(base)):
        return False
    if role.allow_any_name:
        return True
    if role.allow_localhost and _matches_domain(
        role, ("localhost", "localdomain"), name, base, bare=True, wild=bool(wildcard)
    ):
        return True
    display_name = caller.display_name.lower()
    if (
        role.allow_token_displayname
        and display_name
        and _matches_domain(role, (display_name,), name, base, bare=True, wild=bool(wildcard))
    ):
        return True
    domains = [expand(domain, caller) if role.allowed_domains_template else domain for domain in role.allowed_domains]
    normalized = tuple(to_idna(domain).lower() for domain in domains if domain)
    if _matches_domain(role, normalized, name, base, bare=role.allow_bare_domains, wild=bool(wildcard)):
        return True
    return role.allow_glob_domains and any("*" in domain and matches(domain, name) for domain in normalized)


def _matches_domain(role: Role, domains: Sequence[str], name: str, base: str, *, bare: bool, wild: bool) -> bool:
    """Return whether a name is one of `domains` (if `bare`) or a subdomain that the role allows.

    base: the host part of the name, without a wildcard label. wild: whether the name has a wildcard label.
    """
    if bare and (name in domains or (not wild and base in domains)):
        return True
    return role.allow_subdomains and any(base.endswith(f".{domain}") or (wild and base == domain) for domain in domains)


def _is_allowed_loopback(role: Role, addresses: Sequence[str]) -> bool:
    return role.allows_loopback_ips and role.allow_localhost and all(map(is_loopback, addresses))


def _check_each(field: str, requested: Iterable[str], allowed: Iterable[str]) -> None:
    patterns = [*allowed]
    if not all(any(matches(pattern, value) for pattern in patterns) for value in requested):
        raise InvalidArgument(f"{field} contains a value that is not allowed by this role", field=field)


def _normalize_other_san(rule: str) -> str:
    match = _OTHER.fullmatch(rule)
    return f"{match['kind']};utf8:{match['text']}" if match else rule


def is_host(name: str) -> bool:
    """Return whether a name is a valid host name or wildcard host name."""
    name = to_idna(name)
    wild = _WILDCARD.fullmatch(name.lower())
    return bool(_HOST.fullmatch(wild["rest"] if wild else name.lower()))


def to_idna(name: str) -> str:
    """Return the IDNA encoding (RFC 5891) of a name, or the unchanged name if it cannot be encoded."""
    if name.isascii():
        return name
    user, at, host = name.rpartition("@")
    wild = "*." if host.startswith("*.") else ""
    try:
        return f"{user}{at}{wild}{idna.encode(host.removeprefix(wild), uts46=True).decode()}"
    except idna.IDNAError:
        return name


def _to_idna_with_case(name: str) -> str:
    """Return the IDNA encoding of a host name, with its ASCII letters in their original case, as in Vault."""
    if name.isascii():
        return name
    labels = (label if label.isascii() else f"xn--{label.encode('punycode').decode()}" for label in name.split("."))
    cased, standard = ".".join(labels), to_idna(name)
    return cased if cased.lower() == standard else standard


def csr_common_name(request: x509.CertificateSigningRequest, *, use_last: bool = False) -> str:
    """Return a CSR's common name, or "" if it has none. use_last: of several, take the last, as Vault does."""
    return _csr_attribute(request, x509.NameOID.COMMON_NAME, use_last=use_last)


def csr_serial_number(request: x509.CertificateSigningRequest, *, use_last: bool = False) -> str:
    """Return the serialNumber attribute of a CSR's subject, or "" if it has none."""
    return _csr_attribute(request, x509.NameOID.SERIAL_NUMBER, use_last=use_last)


def csr_user_ids(request: x509.CertificateSigningRequest, role: Role) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the userID attributes of a CSR's subject that the role allows, and a warning if it has others."""
    values = dict.fromkeys(str(item.value) for item in request.subject.get_attributes_for_oid(USER_ID) if item.value)
    allowed = tuple(value for value in values if any(matches(pattern, value) for pattern in role.allowed_user_ids))
    warning = "a UID of the CSR was omitted, because the role does not allow it: see allowed_user_ids"
    return allowed, (warning,) if len(allowed) < len(values) else ()


def _csr_attribute(request: x509.CertificateSigningRequest, oid: x509.ObjectIdentifier, *, use_last: bool) -> str:
    attributes = request.subject.get_attributes_for_oid(oid)
    return str(attributes[-1 if use_last else 0].value) if attributes else ""


def csr_sans(request: x509.CertificateSigningRequest) -> SubjectAltNames:
    """Return a CSR's SANs, except empty ones and types that no role allows. Raise InvalidArgument if malformed."""
    try:
        sans = request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return SubjectAltNames()
    others = [
        (san.type_id.dotted_string, decode_utf8_string(san.value)) for san in sans if isinstance(san, x509.OtherName)
    ]
    by_kind = {kind: tuple(str(san) for san in sans.get_values_for_type(kind) if san) for kind in _SAN_TYPES}
    dns, emails, ips, uris = by_kind.values()
    return SubjectAltNames(dns=dns, emails=emails, ips=ips, uris=uris, others=tuple(others))


_SAN_TYPES = (x509.DNSName, x509.RFC822Name, x509.IPAddress, x509.UniformResourceIdentifier)


def decode_utf8_string(value: bytes) -> str:
    """Decode a DER UTF8String. Raise InvalidArgument for any other value."""
    size = value[1] & 0x7F if len(value) > 1 and value[1] & 0x80 else 0
    text = value[2 + size :]
    length = int.from_bytes(value[2 : 2 + size]) if size else (value[1] if len(value) > 1 else -1)
    try:
        if value[0] != 0x0C or length != len(text):
            raise ValueError
        return text.decode()
    except ValueError, IndexError:
        raise InvalidArgument("csr contains an otherName that is not a string", field="csr") from None
