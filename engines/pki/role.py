"""PKI roles: the allowed names, validity and contents of certificates. The parameters are Vault's."""

import dataclasses
import re
from collections.abc import Mapping
from typing import Annotated, Any

import msgspec

from holdfast.core.plugin import Boolean, Duration, Field, IfEmpty, Integer, Text, Texts
from holdfast.core.plugin.declared import parameters, response
from holdfast.core.plugin.fields import FormHints
from holdfast.core.plugin.presentation import Format
from holdfast.engines.pki import keys
from holdfast.engines.pki.issuance.certificate_policies import PolicyIdentifiers
from holdfast.engines.pki.records import Record
from holdfast.engines.pki.references import ISSUER_REFERENCE
from holdfast.engines.pki.x509_builder import LEGACY_ORDER, SIGNATURE_BITS, SUBJECT_ORDERS, VAULT_ORDER
from holdfast.proto.errors import InvalidArgument

ANY_KEY = "any"
JSON_ONLY, JSON_OR_CSR = "json", "json-csr"

_DEFAULT_KEY_BITS = (0, 256, 2048)

_PRINTABLE = re.compile(r"[A-Za-z0-9 '()+,./:=?-]+")
"""ASN.1's PrintableString, in which a country is encoded."""


def flag(help_: str, *, default: bool = False) -> Boolean:
    """Return a boolean parameter that defaults to false unless `default` is set."""
    return Boolean(help_, default=default)


@dataclasses.dataclass(frozen=True, kw_only=True)
class _AsWritten(Texts):
    """A list that keeps its duplicates, because a read returns what was written. An empty one allows no name."""

    distinct: bool = False
    if_empty: IfEmpty | None = IfEmpty.NOTHING


class Role(Record, frozen=True, kw_only=True):
    """A stored role. The defaults apply to roles that earlier releases stored; ROLE_FIELDS has those of new roles."""

    issuer_ref: Annotated[str, Text("The id or name of the signing issuer.", refers_to=ISSUER_REFERENCE)] = "default"
    ttl: Annotated[int, Duration("The default validity period of certificates. 0 selects the mount's default.")] = 0
    max_ttl: Annotated[int, Duration("The maximum validity period that a request may specify.")] = 0
    not_after: Annotated[
        str,
        Text(
            "A fixed expiry time for all certificates, instead of ttl, such as 2027-01-31T00:00:00Z.",
            value_format=Format.TIME,
        ),
    ] = ""
    not_before_duration: Annotated[int, Duration("How far to backdate notBefore, to tolerate clock skew.")] = 30
    allow_localhost: Annotated[bool, Boolean("Allow certificates for localhost.")] = True
    allowed_domains: Annotated[
        tuple[str, ...],
        _AsWritten(
            "The allowed domains. See allow_bare_domains, allow_subdomains and allow_glob_domains.", prominent=True
        ),
    ] = ()
    allowed_domains_template: Annotated[
        bool, Boolean("Expand identity templates in allowed_domains, such as {{identity.entity.name}}.")
    ] = False
    allow_bare_domains: Annotated[bool, Boolean("Allow the domains in allowed_domains themselves.")] = False
    allow_subdomains: Annotated[bool, Boolean("Allow subdomains of allowed_domains.", prominent=True)] = False
    allow_glob_domains: Annotated[
        bool, Boolean("Treat * in allowed_domains as a glob that matches any characters.")
    ] = False
    allow_wildcard_certificates: Annotated[bool, Boolean("Allow wildcard certificates, such as *.example.com.")] = True
    allow_any_name: Annotated[
        bool, Boolean("Allow any common name and alternative name, regardless of allowed_domains.")
    ] = False
    allow_token_displayname: Annotated[bool, Boolean("Allow the display name of the caller's token as a name.")] = False
    enforce_hostnames: Annotated[bool, Boolean("Allow only valid host names.")] = True
    allow_ip_sans: Annotated[
        bool,
        Boolean(
            "Allow any IP address as a subject alternative name. If omitted, it follows allow_any_name, and a role with"
            " allow_localhost allows loopback addresses.",
            restricts=lambda is_allowed: not is_allowed,
        ),
    ] = True
    allows_loopback_ips: bool = False
    """The role was written without `allow_ip_sans`, at feature level 9 or above."""
    allowed_uri_sans: Annotated[
        tuple[str, ...], _AsWritten("The allowed URI subject alternative names. * matches any characters.")
    ] = ()
    allowed_uri_sans_template: Annotated[bool, Boolean("Expand identity templates in allowed_uri_sans.")] = False
    allowed_other_sans: Annotated[
        tuple[str, ...],
        _AsWritten("The allowed other subject alternative names, as OID;UTF8:TEXT. * matches any characters."),
    ] = ()
    allowed_serial_numbers: Annotated[
        tuple[str, ...], _AsWritten("The allowed serialNumber attributes of the subject. * matches any characters.")
    ] = ()
    allowed_user_ids: Annotated[
        tuple[str, ...], _AsWritten("The allowed userID attributes of the subject. * matches any characters.")
    ] = ()
    server_flag: Annotated[bool, Boolean("Add the extended key usage for server authentication.")] = True
    client_flag: Annotated[bool, Boolean("Add the extended key usage for client authentication.")] = True
    code_signing_flag: Annotated[bool, Boolean("Add the extended key usage for code signing.")] = False
    email_protection_flag: Annotated[bool, Boolean("Add the extended key usage for email protection.")] = False
    key_type: Annotated[str, Text("The type of the key.", choices=(*keys.KEY_TYPES, ANY_KEY))] = "rsa"
    key_bits: Annotated[
        int,
        Integer(
            "The key size in bits. 0 selects the default for the key type.",
            maximum=8192,
            restricts=lambda bits: bits not in _DEFAULT_KEY_BITS,
        ),
    ] = 0
    signature_bits: Annotated[
        int, Integer("The size of the signature's hash in bits. 0 selects it from the issuer's key.", restricts=False)
    ] = 0
    use_pss: Annotated[bool, Boolean("Sign with PSS padding if the issuer has an RSA key.")] = False
    key_usage: Annotated[
        tuple[str, ...],
        _AsWritten(
            "The key usages: DigitalSignature, KeyAgreement, KeyEncipherment, ...",
            if_empty=IfEmpty.EVERYTHING,
        ),
    ] = ()
    ext_key_usage: Annotated[
        tuple[str, ...],
        _AsWritten(
            "Additional extended key usages: TimeStamping, OcspSigning, ...",
            if_empty=IfEmpty.EVERYTHING,
            keeps_blank=True,
        ),
    ] = ()
    ext_key_usage_oids: Annotated[
        tuple[str, ...],
        _AsWritten("Additional extended key usages, as OIDs.", if_empty=IfEmpty.EVERYTHING, keeps_blank=True),
    ] = ()
    use_csr_common_name: Annotated[bool, Boolean("Take the common name from the CSR.")] = True
    use_csr_sans: Annotated[bool, Boolean("Take the subject alternative names from the CSR.")] = True
    ou: Annotated[
        tuple[str, ...], _AsWritten("The organizational units (OU) of the subject.", value_format=Format.LINES)
    ] = ()
    organization: Annotated[
        tuple[str, ...], _AsWritten("The organizations (O) of the subject.", value_format=Format.LINES)
    ] = ()
    country: Annotated[tuple[str, ...], _AsWritten("The countries (C) of the subject, as two-letter codes.")] = ()
    locality: Annotated[
        tuple[str, ...], _AsWritten("The localities (L) of the subject.", value_format=Format.LINES)
    ] = ()
    province: Annotated[
        tuple[str, ...], _AsWritten("The provinces or states (ST) of the subject.", value_format=Format.LINES)
    ] = ()
    street_address: Annotated[
        tuple[str, ...], _AsWritten("The street addresses of the subject.", value_format=Format.LINES)
    ] = ()
    postal_code: Annotated[tuple[str, ...], _AsWritten("The postal codes of the subject.")] = ()
    subject_order: Annotated[
        str,
        Text(
            "The order of the subject's attributes: vault (the default for new roles) or legacy (C, O, OU, L, ST)."
            " If omitted, an existing role keeps its order.",
            choices=tuple(SUBJECT_ORDERS),
        ),
    ] = LEGACY_ORDER
    serial_number_source: Annotated[
        str,
        Text(
            "The source of the subject's serialNumber: json (the serial_number parameter) or json-csr (the parameter,"
            " or else the CSR; the default for new roles). If omitted, an existing role keeps its source.",
            choices=(JSON_ONLY, JSON_OR_CSR),
        ),
    ] = JSON_ONLY
    generate_lease: Annotated[
        bool,
        Boolean(
            "Attach a lease to each certificate, and revoke the certificate with its lease. Thousands of leases"
            " are expensive. Ignored with no_store."
        ),
    ] = False
    no_store: Annotated[
        bool, Boolean("Do not store certificates. Issuing is much faster, but revocation needs the certificate itself.")
    ] = False
    require_cn: Annotated[bool, Boolean("Require a common name.")] = True
    cn_validations: Annotated[
        tuple[str, ...],
        _AsWritten(
            'The allowed types of common name. "disabled" allows any.',
            choices=("email", "hostname", "disabled"),
            if_empty=IfEmpty.EVERYTHING,
        ),
    ] = ("email", "hostname")
    policy_identifiers: Annotated[
        tuple[str, ...],
        PolicyIdentifiers(
            'Certificate policies: OIDs, or objects such as {"oid": "1.2.3", "cps": "https://…", "notice": "…"}.',
            value_format=Format.LINES,
            if_empty=IfEmpty.NOTHING,
        ),
    ] = ()
    basic_constraints_valid_for_non_ca: Annotated[bool, Boolean("Add a basic constraints extension with CA:false.")] = (
        False
    )


_DEFAULT_KEY_USAGE = ("DigitalSignature", "KeyAgreement", "KeyEncipherment")
_INITIAL = {
    "key_usage": _DEFAULT_KEY_USAGE,
    "allow_ip_sans": False,
    "subject_order": VAULT_ORDER,
    "serial_number_source": JSON_OR_CSR,
}
"""The values of a new role that differ from those of `Role`."""

_DERIVED = ("allow_ip_sans", "subject_order", "serial_number_source")
"""The parameters whose omission `role_from_request` must see."""


def _declare(*, replaces: bool) -> dict[str, Field]:
    fields = parameters(Role, replaces=replaces)
    for name, initial in _INITIAL.items():
        hints = FormHints(initial, required_to_create=False, has_effect=True)
        default = initial if replaces and name not in _DERIVED else None
        fields[name] = dataclasses.replace(fields[name], default=default, hints=hints)
    return fields


ROLE_FIELDS: Mapping[str, Field] = _declare(replaces=True)
PATCH_FIELDS: Mapping[str, Field] = _declare(replaces=False)
SUBJECT: Mapping[str, Field] = {
    name: ROLE_FIELDS[name]
    for name in ("ou", "organization", "country", "locality", "province", "street_address", "postal_code")
}

VERBATIM = Role(
    allow_any_name=True,
    enforce_hostnames=False,
    key_type=ANY_KEY,
    require_cn=False,
    allowed_uri_sans=("*",),
    allowed_other_sans=("*",),
    allowed_serial_numbers=("*",),
    allowed_user_ids=("*",),
    cn_validations=("disabled",),
    server_flag=False,
    client_flag=False,
    key_usage=_DEFAULT_KEY_USAGE,
)
"""The permissive role that sign-verbatim uses."""


_SUBJECT_RULES = {"subject_order": VAULT_ORDER, "serial_number_source": JSON_OR_CSR}
"""The defaults, for new roles, of the certificate subject parameters that a rewritten role keeps."""


def role_from_request(data: Mapping[str, Any], current: Role | None) -> Role:
    """Build a role from request parameters. Raise InvalidArgument if they are invalid.

    current: the role that is replaced, if any. Subject settings (`_SUBJECT_RULES`) that the request omits are copied
        from it, so that the role's certificates keep the same distinguished name.
    """
    values: dict[str, Any] = {name: data[name] for name in ROLE_FIELDS} | {
        "key_type": data["key_type"] or keys.DEFAULT_KEY_TYPE,
        "issuer_ref": data["issuer_ref"] or "default",
    }
    for name, default in _SUBJECT_RULES.items():
        values[name] = values[name] or (getattr(current, name) if current else default)
    if data["allow_ip_sans"] is None:
        values |= {"allow_ip_sans": data["allow_any_name"], "allows_loopback_ips": True}
    role = Role(**values)
    if 0 < role.max_ttl < role.ttl:
        raise InvalidArgument("ttl must not be longer than max_ttl", field="ttl")
    check_signature_bits(role.signature_bits)
    if role.subject_order != VAULT_ORDER and not all(map(_PRINTABLE.fullmatch, role.country)):
        raise InvalidArgument("country must be two-letter codes, such as DE", field="country")
    is_unused = role.key_type in (ANY_KEY, "ed25519")  # an unused size is read back unchanged, as in Vault
    bits = role.key_bits if is_unused else keys.resolve_key_bits(role.key_type, role.key_bits)
    return msgspec.structs.replace(role, key_bits=bits, generate_lease=role.generate_lease and not role.no_store)


def patched_role(current: Role, data: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parameters of a stored role with those of a patch applied."""
    stored = {name: getattr(current, name) for name in ROLE_FIELDS}
    if current.allows_loopback_ips:
        stored["allow_ip_sans"] = None  # still omitted, so it follows a change of allow_any_name
    return stored | {name: value for name, value in data.items() if value is not None}


def with_vault_defaults(role: Role, issuer_key_type: str) -> Role:
    """Return a role with Vault's values for omitted and empty parameters. issuer_key_type: "" without an issuer."""
    default_bits = 0 if issuer_key_type == "ec" else 256
    return msgspec.structs.replace(
        role,
        signature_bits=0 if issuer_key_type == "ed25519" else role.signature_bits or default_bits,
        cn_validations=role.cn_validations or Role().cn_validations,
        serial_number_source=role.serial_number_source or JSON_OR_CSR,
    )


def check_signature_bits(bits: int) -> None:
    """Raise InvalidArgument unless a signature hash of this size is supported."""
    if bits not in SIGNATURE_BITS:
        raise InvalidArgument("signature_bits must be 0, 256, 384 or 512", field="signature_bits")


def role_to_response(role: Role) -> dict[str, Any]:
    """Return a role in Vault's response format."""
    return response(role)
