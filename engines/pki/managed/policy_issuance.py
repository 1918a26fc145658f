"""Issuance under a managed certificate's policy: self-signed, signed by a role, or as a CSR for an external CA."""

import re
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
from cryptography import x509
from cryptography.x509.oid import ExtensionOID

from holdfast.common.certificates.x509_reader import is_issued_by, parse_certificate
from holdfast.core.plugin import Caller, HandlerContext, StorageView
from holdfast.core.plugin.helpers.crypto.signers import StoredSigner
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import keys, records
from holdfast.engines.pki import x509_builder as certificates
from holdfast.engines.pki.effects import ISSUE
from holdfast.engines.pki.issuance import issuance_steps as signing
from holdfast.engines.pki.issuance import issue_sign as issuing
from holdfast.engines.pki.issuance import name_validation as names
from holdfast.engines.pki.managed.fields import known_usages
from holdfast.engines.pki.managed.model import (
    SELF,
    UNKNOWN,
    ManagedCertificate,
    NamedIssuer,
    Policy,
    Version,
    months_after,
)
from holdfast.engines.pki.role import VERBATIM, Role
from holdfast.engines.pki.x509_builder import CertificateTemplate, SigningCa, Subject, SubjectAltNames
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_DN_ATTRIBUTES: Mapping[str, str] = {
    "CN": "common_name",
    "C": "country",
    "O": "organization",
    "OU": "ou",
    "L": "locality",
    "ST": "province",
    "S": "province",
    "STREET": "street_address",
    "SERIALNUMBER": "serial_number",
    "UID": "user_ids",
    "POSTALCODE": "postal_code",
    "DC": "domain_components",
    "E": "email",
    "EMAIL": "email",
    "EMAILADDRESS": "email",
}
DN_NAMES = {"1.2.840.113549.1.9.1": "E", "2.5.4.5": "SERIALNUMBER", "2.5.4.17": "POSTALCODE"}
"""The attributes that RFC 4514 writes as OIDs."""
_DN_PART = re.compile(r"""\s*([\w.]+)\s*=\s*(?:"((?:[^"\\]|\\.|"")*)"\s*|((?:[^,;\\]|\\.)*))(?:[,;](?!\Z)|\Z)""")
"""One attribute of a distinguished name: its type, and its value either in quotes or without them."""
_ESCAPE = re.compile(r"\\(.)")

_MONTH_VARIATION = timedelta(days=4)
"""The largest difference between two periods of the same number of calendar months."""

_INFORMATIONAL = (
    ExtensionOID.SUBJECT_KEY_IDENTIFIER,
    ExtensionOID.AUTHORITY_KEY_IDENTIFIER,
    ExtensionOID.AUTHORITY_INFORMATION_ACCESS,
    ExtensionOID.CRL_DISTRIBUTION_POINTS,
    ExtensionOID.FRESHEST_CRL,
)
"""Extensions that grant nothing, and that no role controls."""


async def new_key(ctx: HandlerContext, policy: Policy) -> bytes:
    """Generate a private key of the type and size in the policy."""
    return await ctx.generate(keys.new_key, policy.key_type, keys.resolve_key_bits(policy.key_type, policy.key_bits))


async def issue_version(
    ctx: HandlerContext, view: StorageView, managed: ManagedCertificate, private: bytes, tags: dict[str, str]
) -> Version:
    """Issue a version for a private key. Raise InvalidArgument if the role does not allow the certificate."""
    policy = managed.policy
    if policy.issuer == SELF:
        signer = StoredSigner(ctx.compute, private)
        certificate = await signer.sign(self_sign, policy, int(ctx.now.timestamp()), records.new_serial(ctx))
        version = version_of(ctx, certificate, (), tags)
    else:
        version = await sign_with_role(ctx, view, managed, keys.public_of(private), tags)
    return msgspec.structs.replace(version, is_issued=True)


async def sign_with_role(
    ctx: HandlerContext, view: StorageView, managed: ManagedCertificate, public: bytes, tags: dict[str, str]
) -> Version:
    """Sign a public key with the PKI role that the author of the certificate's policy was authorized to use.

    Raises FailedPrecondition if the policy now resolves to any other role.

    A record from 0.2.0 does not say which role was authorized, and its issuer may have been remapped or deleted since.
    It is renewed only if the new certificate grants exactly what the current one does.
    """
    policy = managed.policy
    name, role = await role_of(view, policy.issuer)
    if managed.role and name != managed.role:
        raise FailedPrecondition(
            "the issuer of this certificate now maps to another role than the one that was authorized: write the"
            " certificate's policy again with a token that may issue with the new role"
        )
    issuing.check_key(role, *keys.type_and_bits(keys.load_public(public)))
    subject, requested_sans = parse_subject(policy.subject), names_of(policy)
    cn = names.common_name(role, subject.common_name, ctx.caller)
    sans = names.names(role, requested_sans, cn, ctx.caller, repeat_cn=True)
    attributes = {"serial_number": subject.serial_number, "user_ids": subject.user_ids}
    plan = CertificateTemplate(public=public, subject=names.subject(role, attributes, cn), names=sans)
    seconds = int((months_after(ctx.now, policy.months) - ctx.now).total_seconds())
    signing_ctx = msgspec.structs.replace(
        ctx, fields={}, data={"ttl": seconds}, mount_max_ttl_s=managed.longest_s or ctx.mount_max_ttl_s
    )
    if not managed.role:  # a trial that is neither stored nor returned
        trial = await _sign(signing_ctx, view, msgspec.structs.replace(role, no_store=True), plan)
        if not _is_equivalent(managed.current.certificate, *trial[:2]):
            raise FailedPrecondition(
                "no authorized role is recorded for this certificate, and its renewal would differ from the current"
                " version: write the certificate's policy again with a token that may issue with the role"
            )
    leaf, *chain = await _sign(signing_ctx, view, role, plan)
    return version_of(ctx, leaf, tuple(chain), tags)


async def _sign(ctx: HandlerContext, view: StorageView, role: Role, plan: CertificateTemplate) -> list[bytes]:
    """Return the new certificate, followed by its CA chain."""
    data = (
        await signing.sign_and_store(ctx, view, msgspec.structs.replace(role, generate_lease=False), plan)
    ).data or {}
    return forms.read_certificates_der("\n".join((data["certificate"], *data["ca_chain"])), "certificate")


def _is_equivalent(current_der: bytes, renewed_der: bytes, ca: bytes) -> bool:
    """Return whether a renewal has the same CA, names and usages as the current certificate, and no longer lifetime."""
    if not is_issued_by(current_der, ca):
        return False
    current = parse_certificate(current_der)
    renewed = parse_certificate(renewed_der)
    before, after = (cert.not_valid_after_utc - cert.not_valid_before_utc for cert in (current, renewed))
    return after <= before + _MONTH_VARIATION and _grants(current) == _grants(renewed)


def _grants(certificate: x509.Certificate) -> tuple[object, ...]:
    """Return the subject and the extensions that determine what a certificate authorizes, in any order."""
    unordered = x509.SubjectAlternativeName | x509.ExtendedKeyUsage
    extensions = {
        ext.oid: set(ext.value) if isinstance(ext.value, unordered) else ext.value
        for ext in certificate.extensions
        if ext.oid not in _INFORMATIONAL
    }
    return set(certificate.subject), extensions


async def authorize(ctx: HandlerContext, view: StorageView, policy: Policy) -> str:
    """Return the role that signs under a policy, or "" if none does. Raises PermissionDenied unless the caller may
    issue with it."""
    if policy.issuer in (SELF, UNKNOWN):
        return ""
    name, _ = await role_of(view, policy.issuer)
    await check_allowed(ctx, name, _issue_parameters(ctx, policy))
    return name


async def check_allowed(ctx: HandlerContext, role: str, parameters: Mapping[str, Any] | None = None) -> None:
    """Raise PermissionDenied unless the caller may issue with the role. parameters: those of issue/<role>."""
    advice = "issuing with this role requires update on issue/<role>"
    await ctx.authorize(ISSUE, {"role": role}, parameters=parameters, advice=advice)


def _issue_parameters(ctx: HandlerContext, policy: Policy) -> dict[str, Any]:
    """Return the parameters of the issue/<role> request that would issue the policy's certificate."""
    subject = parse_subject(policy.subject)
    parameters = {
        **{name: getattr(subject, name) for name in ("common_name", "serial_number", "user_ids")},
        **{name: getattr(policy, name) for name in ("alt_names", "ip_sans", "uri_sans", "other_sans")},
        "ttl": int((months_after(ctx.now, policy.months) - ctx.now).total_seconds()),
    }
    return {name: list(value) if isinstance(value, tuple) else value for name, value in parameters.items() if value}


async def role_of(view: StorageView, issuer: str) -> tuple[str, Role]:
    """Resolve a policy's issuer to the name and record of a role.

    Raise InvalidArgument if the role does not exist, and FailedPrecondition if the issuer name is disabled.
    """
    named = await records.find(view, f"managed-issuers/{issuer}", NamedIssuer)
    if named is not None and not named.enabled:
        raise FailedPrecondition("the issuer of this certificate is disabled: enable it, or name another")
    name = named.role if named else issuer
    role = await records.find(view, f"roles/{name}", Role)
    if role is None:
        raise InvalidArgument(
            "the certificate policy's issuer refers to a PKI role that does not exist: create that role, or choose"
            " another issuer",
            field="issuer",
        )
    return name, role


def build_policy_csr(policy: Policy, key: keys.PrivateKey) -> bytes:
    """Return a DER CSR for the policy."""
    plan = CertificateTemplate(public=b"", subject=parse_subject(policy.subject), names=names_of(policy))
    return certificates.build_csr(plan, SigningCa(), key)


def version_of(ctx: HandlerContext, certificate: bytes, chain: tuple[bytes, ...], tags: dict[str, str]) -> Version:
    """Build a version record for an existing certificate."""
    parsed = parse_certificate(certificate)
    return Version(
        created=ctx.now,
        certificate=certificate,
        chain=chain,
        tags=tags,
        not_before=parsed.not_valid_before_utc,
        not_after=parsed.not_valid_after_utc,
    )


def parse_subject(text: str) -> Subject:
    """Parse a distinguished name such as "CN=www.example.com, O=Example". Raise InvalidArgument if it is invalid."""
    attributes: dict[str, list[str]] = {}
    text, position = text.strip(), 0
    while position < len(text):
        part = _DN_PART.match(text, position)
        attribute = part and _DN_ATTRIBUTES.get(DN_NAMES.get(part[1], part[1].upper()))
        if part is None or attribute is None:
            raise InvalidArgument(
                "subject must look like CN=www.example.com, O=Example;"
                f" the allowed attributes are {', '.join(_DN_ATTRIBUTES)}",
                field="subject",
            )
        value = part[3].strip() if part[2] is None else part[2].replace('""', '"')
        if attribute in ("email", "domain_components") and not value.isascii():
            raise InvalidArgument("the attributes E and DC of subject must be ASCII", field="subject")
        attributes.setdefault(attribute, []).append(_ESCAPE.sub(r"\1", value))
        position = part.end()
    common_name, serial_number = (attributes.pop(name, [""])[0] for name in ("common_name", "serial_number"))
    others: dict[str, Any] = {name: tuple(values) for name, values in attributes.items()}
    return Subject(common_name=common_name, serial_number=serial_number, **others)


def names_of(policy: Policy) -> SubjectAltNames:
    """Return the policy's subject alternative names."""
    return names.parse_requested_sans(
        {name: getattr(policy, name) for name in ("alt_names", "ip_sans", "uri_sans", "other_sans")}
    )


def self_sign(policy: Policy, now: int, serial: int, key: keys.PrivateKey) -> bytes:
    """Return a self-signed certificate in DER."""
    not_after = months_after(datetime.fromtimestamp(now, UTC), policy.months)
    subject = parse_subject(policy.subject)
    sans = names.names(VERBATIM, names_of(policy), subject.common_name, Caller(), repeat_cn=True)
    written = [names.to_idna(name).lower() for name in (subject.common_name, *policy.alt_names)]
    # Azure's clients expect the names in the policy's order.
    sans = msgspec.structs.replace(sans, dns=tuple(sorted(sans.dns, key=lambda name: written.index(name.lower()))))
    plan = CertificateTemplate(
        public=keys.public_der(key),
        subject=subject,
        names=sans,
        serial=serial,
        not_before=now - 30,
        not_after=int(not_after.timestamp()),
        key_usage=known_usages(policy),
        purposes=policy.purposes,
        constraints=True,
    )
    return certificates.sign(plan, SigningCa(), key)
