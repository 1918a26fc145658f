"""PKI roles: the allowed names, validity and contents of certificates. The parameters are Vault's."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.plugin import Boolean, Duration, FeatureLevel, Field, Integer, Text, Texts
from holdfast.engines.pki import keys
from holdfast.engines.pki.certificate_policies import PolicyIdentifiers
from holdfast.engines.pki.records import Record
from holdfast.engines.pki.x509_builder import LEGACY_ORDER, SIGNATURE_BITS, SUBJECT_ORDERS, VAULT_ORDER
from holdfast.proto.errors import InvalidArgument

ANY_KEY = "any"
JSON_ONLY, JSON_OR_CSR = "json", "json-csr"

_PRINTABLE = re.compile(r"[A-Za-z0-9 '()+,./:=?-]+")
"""ASN.1's PrintableString, in which a country is encoded."""


def flag(help_: str, *, default: bool = False) -> Boolean:
    """Return a boolean parameter that defaults to false unless `default` is set."""
    return Boolean(help_, default=default)


SUBJECT: Mapping[str, Field] = {
    "ou": Texts("The organizational units (OU) of the subject."),
    "organization": Texts("The organizations (O) of the subject."),
    "country": Texts("The countries (C) of the subject, as two-letter codes."),
    "locality": Texts("The localities (L) of the subject."),
    "province": Texts("The provinces or states (ST) of the subject."),
    "street_address": Texts("The street addresses of the subject."),
    "postal_code": Texts("The postal codes of the subject."),
}

ROLE_FIELDS: Mapping[str, Field] = {
    "issuer_ref": Text("The id or name of the signing issuer.", default="default"),
    "ttl": Duration("The default validity period of certificates. 0 selects the mount's default.", default=0),
    "max_ttl": Duration("The maximum validity period that a request may specify.", default=0),
    "not_after": Text("A fixed expiry time for all certificates, instead of ttl, such as 2027-01-31T00:00:00Z."),
    "not_before_duration": Duration("How far to backdate notBefore, to tolerate clock skew.", default=30),
    "allow_localhost": flag("Allow certificates for localhost.", default=True),
    "allowed_domains": Texts("The allowed domains. See allow_bare_domains, allow_subdomains and allow_glob_domains."),
    "allowed_domains_template": flag("Expand identity templates in allowed_domains, such as {{identity.entity.name}}."),
    "allow_bare_domains": flag("Allow the domains in allowed_domains themselves."),
    "allow_subdomains": flag("Allow subdomains of allowed_domains."),
    "allow_glob_domains": flag("Treat * in allowed_domains as a glob that matches any characters."),
    "allow_wildcard_certificates": flag("Allow wildcard certificates, such as *.example.com.", default=True),
    "allow_any_name": flag("Allow any common name and alternative name, regardless of allowed_domains."),
    "allow_token_displayname": flag("Allow the display name of the caller's token as a name."),
    "enforce_hostnames": flag("Allow only valid host names.", default=True),
    "allow_ip_sans": flag("Allow IP subject alternative names.", default=True),
    "allowed_uri_sans": Texts("The allowed URI subject alternative names. * matches any characters."),
    "allowed_uri_sans_template": flag("Expand identity templates in allowed_uri_sans."),
    "allowed_other_sans": Texts(
        "The allowed other subject alternative names, as OID;UTF8:TEXT. * matches any characters."
    ),
    "allowed_serial_numbers": Texts("The allowed serialNumber attributes of the subject. * matches any characters."),
    "allowed_user_ids": Texts("The allowed userID attributes of the subject. * matches any characters."),
    "server_flag": flag("Add the extended key usage for server authentication.", default=True),
    "client_flag": flag("Add the extended key usage for client authentication.", default=True),
    "code_signing_flag": flag("Add the extended key usage for code signing."),
    "email_protection_flag": flag("Add the extended key usage for email protection."),
    "key_type": Text("The type of the key.", choices=(*keys.KEY_TYPES, ANY_KEY), default=keys.DEFAULT_KEY_TYPE),
    "key_bits": Integer("The key size in bits. 0 selects the default for the key type.", default=0, maximum=8192),
    "signature_bits": Integer(
        "The size of the signature's hash in bits. 0 selects it from the issuer's key.", default=0
    ),
    "use_pss": flag("Sign with PSS padding if the issuer has an RSA key."),
    "key_usage": Texts(
        "The key usages: DigitalSignature, KeyAgreement, KeyEncipherment, ...",
        default=("DigitalSignature", "KeyAgreement", "KeyEncipherment"),
    ),
    "ext_key_usage": Texts("Additional extended key usages: TimeStamping, OcspSigning, ..."),
    "ext_key_usage_oids": Texts("Additional extended key usages, as OIDs."),
    "use_csr_common_name": flag("Take the common name from the CSR.", default=True),
    "use_csr_sans": flag("Take the subject alternative names from the CSR.", default=True),
    **SUBJECT,
    "subject_order": Text(
        "The order of the subject's attributes: vault (the default for new roles) or legacy (as in Holdfast 0.2). If"
        " omitted, an existing role keeps its order.",
        choices=tuple(SUBJECT_ORDERS),
    ),
    "serial_number_source": Text(
        "The source of the subject's serialNumber: json (the serial_number parameter) or json-csr (the parameter, or"
        " else the CSR; the default for new roles). If omitted, an existing role keeps its source.",
        choices=(JSON_ONLY, JSON_OR_CSR),
    ),
    "generate_lease": flag(
        "Attach a lease to each certificate, and revoke the certificate with its lease. Thousands of leases"
        " are expensive. Ignored with no_store."
    ),
    "no_store": flag("Do not store certificates. Issuing is much faster, but revocation needs the certificate itself."),
    "require_cn": flag("Require a common name.", default=True),
    "cn_validations": Texts(
        'The allowed types of common name. "disabled" allows any.',
        default=("email", "hostname"),
        choices=("email", "hostname", "disabled"),
    ),
    "policy_identifiers": PolicyIdentifiers(
        'Certificate policies: OIDs, or objects such as {"oid": "1.2.3", "cps": "https://…", "notice": "…"}.'
    ),
    "basic_constraints_valid_for_non_ca": flag("Add a basic constraints extension with CA:false."),
}


class Role(Record, frozen=True, kw_only=True):
    """A stored role. ROLE_FIELDS describes the fields. The defaults apply to roles that earlier releases stored."""

    issuer_ref: str = "default"
    ttl: int = 0
    max_ttl: int = 0
    not_after: str = ""
    not_before_duration: int = 30
    allow_localhost: bool = True
    allowed_domains: tuple[str, ...] = ()
    allowed_domains_template: bool = False
    allow_bare_domains: bool = False
    allow_subdomains: bool = False
    allow_glob_domains: bool = False
    allow_wildcard_certificates: bool = True
    allow_any_name: bool = False
    allow_token_displayname: bool = False
    enforce_hostnames: bool = True
    allow_ip_sans: bool = True
    allowed_uri_sans: tuple[str, ...] = ()
    allowed_uri_sans_template: bool = False
    allowed_other_sans: tuple[str, ...] = ()
    allowed_serial_numbers: tuple[str, ...] = ()
    allowed_user_ids: tuple[str, ...] = ()
    server_flag: bool = True
    client_flag: bool = True
    code_signing_flag: bool = False
    email_protection_flag: bool = False
    key_type: str = "rsa"
    key_bits: int = 0
    signature_bits: int = 0
    use_pss: bool = False
    key_usage: tuple[str, ...] = ()
    ext_key_usage: tuple[str, ...] = ()
    ext_key_usage_oids: tuple[str, ...] = ()
    use_csr_common_name: bool = True
    use_csr_sans: bool = True
    ou: tuple[str, ...] = ()
    organization: tuple[str, ...] = ()
    country: tuple[str, ...] = ()
    locality: tuple[str, ...] = ()
    province: tuple[str, ...] = ()
    street_address: tuple[str, ...] = ()
    postal_code: tuple[str, ...] = ()
    subject_order: str = LEGACY_ORDER
    serial_number_source: str = JSON_ONLY
    generate_lease: bool = False
    no_store: bool = False
    require_cn: bool = True
    cn_validations: tuple[str, ...] = ("email", "hostname")
    policy_identifiers: tuple[str, ...] = ()
    basic_constraints_valid_for_non_ca: bool = False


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
    key_usage=("DigitalSignature", "KeyAgreement", "KeyEncipherment"),
)
"""The permissive role that sign-verbatim uses."""


_SUBJECT_RULES = {"subject_order": VAULT_ORDER, "serial_number_source": JSON_OR_CSR}
"""The defaults, for new roles, of the certificate subject parameters that releases before 0.3 ignore."""


def role_from_request(data: Mapping[str, Any], current: Role | None, level: FeatureLevel) -> Role:
    """Build a role from request parameters. Raise InvalidArgument if they are invalid.

    current: the role that is replaced, if any. Subject settings (`_SUBJECT_RULES`) that the request omits are copied
        from it, so that the role's certificates keep the same distinguished name.
    level: the cluster's feature level. Subject settings that differ from the behavior before release 0.3 require that
        release's level.
    """
    values = {name: data[name] for name in ROLE_FIELDS} | {"key_type": data["key_type"] or keys.DEFAULT_KEY_TYPE}
    for name, default in _SUBJECT_RULES.items():
        legacy = getattr(Role(), name)
        inherited = getattr(current, name) if current else default if level >= FeatureLevel.V0_3 else legacy
        values[name] = values[name] or inherited
        if values[name] != legacy:
            level.require(FeatureLevel.V0_3, f"{name}={values[name]}")
    role = Role(**values)
    if 0 < role.max_ttl < role.ttl:
        raise InvalidArgument("ttl must not be longer than max_ttl", field="ttl")
    check_signature_bits(role.signature_bits)
    if not all(map(_PRINTABLE.fullmatch, role.country)):
        raise InvalidArgument("country must be two-letter codes, such as DE", field="country")
    # An unused size is read back unchanged, as in Vault. Releases before 0.3 would require it of Ed25519 keys.
    is_unused = role.key_type == ANY_KEY or (role.key_type == "ed25519" and level >= FeatureLevel.V0_3)
    bits = role.key_bits if is_unused else keys.resolve_key_bits(role.key_type, role.key_bits)
    return msgspec.structs.replace(role, key_bits=bits, generate_lease=role.generate_lease and not role.no_store)


def check_signature_bits(bits: int) -> None:
    """Raise InvalidArgument unless a signature hash of this size is supported."""
    if bits not in SIGNATURE_BITS:
        raise InvalidArgument("signature_bits must be 0, 256, 384 or 512", field="signature_bits")


def role_to_response(role: Role) -> dict[str, Any]:
    """Return a role in Vault's response format."""
    values = {name: getattr(role, name) for name in ROLE_FIELDS}
    return {
        name: list(value) if isinstance(value, Sequence) and not isinstance(value, str) else value
        for name, value in values.items()
    }


PATCH_FIELDS: Mapping[str, Field] = {
    name: dataclasses.replace(member, default=None) for name, member in ROLE_FIELDS.items()
}
"""The role parameters without defaults, for PATCH requests."""


def provided_fields(data: Mapping[str, Any]) -> dict[str, Any]:
    """Return only the parameters that the request contains."""
    return {name: value for name, value in data.items() if value is not None}
