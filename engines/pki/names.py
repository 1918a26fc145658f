"""Which names a role lets a certificate be for, with Vault's meanings. Upper and lower case are the same in them."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import idna
from cryptography import x509

from holdfast.core.plugin import Boolean, Caller, Field, Text, Texts
from holdfast.core.plugin.forms import matches
from holdfast.core.plugin.helpers.identity_templates import filled
from holdfast.engines.pki.certificates import Names, Subject
from holdfast.engines.pki.role import SUBJECT, Role
from holdfast.proto.errors import InvalidArgument

MEMBERS: Mapping[str, Field] = {
    "common_name": Text("The common name: the host name or email address that the certificate is for."),
    "alt_names": Texts("DNS and email subject alternative names."),
    "ip_sans": Texts("IP subject alternative names."),
    "uri_sans": Texts("URIs."),
    "other_sans": Texts("Other subject alternative names, as OID;UTF8:TEXT."),
    "exclude_cn_from_sans": Boolean("Do not add the common name to the subject alternative names.", default=False),
    "serial_number": Text("The serialNumber attribute of the subject, such as a device's serial number."),
    "user_ids": Texts("The userID attributes of the subject."),
}

_LABEL = r"[a-z0-9]([a-z0-9_-]*[a-z0-9])?"
_HOST = re.compile(rf"({_LABEL}\.)*{_LABEL}\.?")
_WILD = re.compile(rf"(\*|{_LABEL}\*|\*{_LABEL}|{_LABEL}\*{_LABEL})\.(?P<rest>.+)")
_OTHER = re.compile(r"(?P<kind>[0-9]+(\.[0-9]+)+);utf-?8:(?P<text>.+)", re.IGNORECASE | re.DOTALL)


def common_name(role: Role, name: str, caller: Caller) -> str:
    """A common name that the role allows. Raises InvalidArgument."""
    if not name:
        if role.require_cn:
            raise InvalidArgument(
                "common_name is missing: send one, or set require_cn=false on the role", field="common_name"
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


def names(role: Role, asked: Names, cn: str, caller: Caller, *, repeat_cn: bool) -> Names:
    """What a certificate is for. cn: the common name, which stands among the others, too, when `repeat_cn`. Raises
    InvalidArgument."""
    dns, emails = [*asked.dns], [*asked.emails]
    if cn and repeat_cn:
        if "@" in cn:
            emails.insert(0, cn)
        elif is_host(cn):
            dns.insert(0, cn)
    # With the common name: where cn_validations leaves that unchecked, it is still no host of others.
    if not all(_allowed(role, name, caller) for name in (*dns, *emails)):
        raise InvalidArgument("a subject alternate name is not allowed by this role", field="alt_names")
    if asked.ips and not role.allow_ip_sans:
        raise InvalidArgument("IP addresses are not allowed by this role", field="ip_sans")
    uris = [filled(one, caller) if role.allowed_uri_sans_template else one for one in role.allowed_uri_sans]
    _check_each("uri_sans", asked.uris, [one for one in uris if one is not None])
    _check_each(
        "other_sans", [f"{kind};utf8:{text}" for kind, text in asked.others], map(_other_rule, role.allowed_other_sans)
    )
    return Names(
        dns=tuple(dict.fromkeys(in_dns(name) for name in dns)),
        emails=tuple(dict.fromkeys(in_dns(name) for name in emails)),
        ips=asked.ips,
        uris=asked.uris,
        others=asked.others,
    )


def subject(role: Role, data: Mapping[str, Any], cn: str) -> Subject:
    """Whose certificate it is: the role says everything but the name. Raises InvalidArgument."""
    serial, users = data["serial_number"], data["user_ids"]
    _check_each("serial_number", [serial] if serial else [], role.allowed_serial_numbers)
    _check_each("user_ids", users, role.allowed_user_ids)
    places = {name: getattr(role, name) for name in SUBJECT}
    return Subject(common_name=cn, serial_number=serial, user_ids=users, **places)


def asked_for(data: Mapping[str, Any]) -> Names:
    """The names that a request asks for. Raises InvalidArgument."""
    others = [_OTHER.fullmatch(one) for one in data["other_sans"]]
    if not all(others):
        raise InvalidArgument("other_sans must be OID;UTF8:TEXT", field="other_sans")
    try:
        ips = tuple(str(ipaddress.ip_address(one)) for one in data["ip_sans"])
    except ValueError:
        raise InvalidArgument("ip_sans contains an invalid IP address", field="ip_sans") from None
    return Names(
        dns=tuple(one for one in data["alt_names"] if "@" not in one),
        emails=tuple(one for one in data["alt_names"] if "@" in one),
        ips=ips,
        uris=data["uri_sans"],
        others=tuple((one["kind"], one["text"]) for one in others if one),
    )


def _allowed(role: Role, name: str, caller: Caller) -> bool:
    name = in_dns(name).lower()
    user, at, host = name.rpartition("@")
    if at and (not user or "@" in user):
        return False
    if not name.isprintable():  # a program in C reads a name up to its first zero byte
        return False
    wild = _WILD.fullmatch(host)
    if wild and not role.allow_wildcard_certificates:
        return False
    base = wild["rest"] if wild else host
    if "*" in base or (at and wild):  # one star, in the first label of a host
        return False
    if role.enforce_hostnames and not _HOST.fullmatch(base):
        return False
    if role.allow_any_name:
        return True
    if role.allow_localhost and _belongs(role, ("localhost", "localdomain"), name, base, bare=True, wild=bool(wild)):
        return True
    shown = caller.display_name.lower()
    if role.allow_token_displayname and shown and _belongs(role, (shown,), name, base, bare=True, wild=bool(wild)):
        return True
    domains = [filled(one, caller) if role.allowed_domains_template else one for one in role.allowed_domains]
    known = tuple(in_dns(one).lower() for one in domains if one)
    if _belongs(role, known, name, base, bare=role.allow_bare_domains, wild=bool(wild)):
        return True
    return role.allow_glob_domains and any("*" in one and matches(one, name) for one in known)


def _belongs(role: Role, domains: Sequence[str], name: str, base: str, *, bare: bool, wild: bool) -> bool:
    """Whether a name is one of these domains, or below one where the role allows that. base: the host without what
    stands before "@" and without a wildcard label."""
    if bare and (name in domains or (not wild and base in domains)):
        return True
    return role.allow_subdomains and any(base.endswith(f".{one}") or (wild and base == one) for one in domains)


def _check_each(field: str, asked: Iterable[str], allowed: Iterable[str]) -> None:
    known = [*allowed]
    if not all(any(matches(pattern, one) for pattern in known) for one in asked):
        raise InvalidArgument(f"{field} contains a value that is not allowed by this role", field=field)


def _other_rule(rule: str) -> str:
    found = _OTHER.fullmatch(rule)
    return f"{found['kind']};utf8:{found['text']}" if found else rule


def is_host(name: str) -> bool:
    """Whether a name can be that of a host, or of all below one."""
    name = in_dns(name)
    wild = _WILD.fullmatch(name.lower())
    return bool(_HOST.fullmatch(wild["rest"] if wild else name.lower()))


def in_dns(name: str) -> str:
    """A name as DNS has it, where it has letters beyond ASCII (RFC 5891); as it is when it can be none."""
    if name.isascii():
        return name
    user, at, host = name.rpartition("@")
    wild = "*." if host.startswith("*.") else ""
    try:
        return f"{user}{at}{wild}{idna.encode(host.removeprefix(wild), uts46=True).decode()}"
    except idna.IDNAError:
        return name


def common_name_of(request: x509.CertificateSigningRequest) -> str:
    """The common name in a request; "" for none."""
    found = request.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    return str(found[0].value) if found else ""


def of_request(request: x509.CertificateSigningRequest) -> Names:
    """The names in a request. Raises InvalidArgument for a form that no role can allow."""
    try:
        found = request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return Names()
    except ValueError:
        raise InvalidArgument("csr contains a name that cannot be parsed", field="csr") from None
    if any(not isinstance(one, (*_KINDS, x509.OtherName)) for one in found):
        raise InvalidArgument("csr contains an unsupported type of subject alternative name", field="csr")
    others = [(one.type_id.dotted_string, _text_of(one.value)) for one in found if isinstance(one, x509.OtherName)]
    by_kind = {kind: tuple(str(one) for one in found.get_values_for_type(kind)) for kind in _KINDS}
    dns, emails, ips, uris = by_kind.values()
    return Names(dns=dns, emails=emails, ips=ips, uris=uris, others=tuple(others))


_KINDS = (x509.DNSName, x509.RFC822Name, x509.IPAddress, x509.UniformResourceIdentifier)


def _text_of(value: bytes) -> str:
    """A UTF8String. Raises InvalidArgument for another form."""
    size = value[1] & 0x7F if len(value) > 1 and value[1] & 0x80 else 0
    text = value[2 + size :]
    length = int.from_bytes(value[2 : 2 + size]) if size else (value[1] if len(value) > 1 else -1)
    try:
        if value[0] != 0x0C or length != len(text):
            raise ValueError
        return text.decode()
    except (ValueError, IndexError):
        raise InvalidArgument("csr contains an otherName that is not a string", field="csr") from None
