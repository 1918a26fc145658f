"""The common steps of issuance: selecting the issuer, computing the expiry and URLs, and formatting the response."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import msgspec
from cryptography import x509

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.core.plugin import Boolean, Duration, Field, HandlerContext, NewLease, Response, StorageView, Text
from holdfast.core.plugin.fields import NotNull
from holdfast.core.plugin.presentation import Format
from holdfast.engines.pki import cluster_urls, keys, records
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki.issuance import name_constraints
from holdfast.engines.pki.issuance.purposes import check_key_usage, check_purposes, select_purposes
from holdfast.engines.pki.issuers import hierarchy
from holdfast.engines.pki.issuers.ca_certificates import parse_ca
from holdfast.engines.pki.records import Certificate, Issuer, Urls
from holdfast.engines.pki.role import Role
from holdfast.engines.pki.signers import load_signer
from holdfast.engines.pki.x509_builder import CertificateTemplate, SigningCa, sign, usages
from holdfast.proto.errors import InvalidArgument

URLS = ("issuing_certificates", "crl_distribution_points", "delta_crl_distribution_points", "ocsp_servers")

_VARIABLES = ("{{issuer_id}}", "{{cluster_path}}", "{{cluster_aia_path}}")

_BACKDATE_S = 30
"""What Vault applies if a role's not_before_duration is 0."""

FORMAT: Mapping[str, Field] = {
    "format": Text(
        "The encoding of the returned certificates.",
        choices=("pem", "der", "pem_bundle"),
        default="pem",
        null_value=NotNull(),
    ),
    "private_key_format": Text(
        "The structure of the private key: pkcs8, or the key type's own format (der or pem; `format` selects the"
        " encoding).",
        choices=("der", "pem", "pkcs8"),
    ),
    "remove_roots_from_chain": Boolean("Omit root certificates from ca_chain.", default=False),
}
VALIDITY_FIELDS: Mapping[str, Field] = {
    "ttl": Duration("The validity period of the certificate.", prominent=True),
    "not_after": Text("The expiry time, instead of ttl, such as 2027-01-31T00:00:00Z.", value_format=Format.TIME),
}


async def sign_and_store(
    ctx: HandlerContext,
    view: StorageView,
    role: Role,
    plan: CertificateTemplate,
    private: keys.PrivateKey | None = None,
    *,
    instead_of_err: str = "err",
) -> Response:
    """Sign a certificate that the role has allowed, store it unless no_store is set, and build the response.

    private: the generated private key to return, if any.
    instead_of_err: the leaf_not_after_behavior that applies if the issuer's is "err".
    """
    issuer_id, issuer = await records.resolve_issuer(
        view, ctx.fields.get("issuer") or role.issuer_ref, "issuing-certificates"
    )
    if issuer.beyond == "err":
        issuer = msgspec.structs.replace(issuer, beyond=instead_of_err)
    warnings: list[str] = []
    not_after = expiry(ctx, issuer, role, warnings)
    check_key_usage(role)
    purposes = select_purposes(role)
    if all(oid != x509.ExtendedKeyUsage.oid.dotted_string for oid, _, _ in plan.extensions):  # else the CSR's apply
        check_purposes(role)
        warnings += purposes.warnings
    plan = msgspec.structs.replace(
        plan,
        serial=records.new_serial(ctx),
        not_before=int(ctx.now.timestamp()) - (role.not_before_duration or _BACKDATE_S),
        not_after=not_after,
        key_usage=usages(role.key_usage),
        purposes=purposes.oids,
        policies=role.policy_identifiers,
        constraints=role.basic_constraints_valid_for_non_ca,
        urls=await urls_of(view, issuer_id, issuer),
    )
    ca = parse_ca(issuer.certificate)
    authority = SigningCa(
        certificate=issuer.certificate,
        signature_bits=effective_signature_bits(ctx, role.signature_bits, ca.key_type),
        pss=role.use_pss,
    )
    signer = await load_signer(ctx, view, issuer)
    certificate = await signer.sign(sign, plan, authority, is_quick=ca.fast_key)
    name_constraints.check(certificate, issuer, ctx.now)
    if not role.no_store:
        record = Certificate(
            certificate=certificate, issuer_id=issuer_id, authority=issuer.authority, expires=not_after
        )
        records.save(view, f"certs/{forms.serial_key(plan.serial)}", record)
    lease = None
    if role.generate_lease:
        ttl_s = max(1, not_after - int(ctx.now.timestamp()))
        lease = NewLease(
            ttl_s=ttl_s, max_ttl_s=ttl_s, renewable=False, private={"serial": forms.serial_key(plan.serial)}
        )
    body = format_certificate(ctx.data, certificate, issuer, private)
    return Response(data=body, warnings=tuple(warnings), lease=lease)


def effective_signature_bits(ctx: HandlerContext, bits: int, key_type: str) -> int:
    """Return the size of the hash for a signer's key type. Vault always matches the curve of an EC key."""
    return 0 if key_type == "ec" and ctx.vault_api else bits


def expiry(ctx: HandlerContext, issuer: Issuer, role: Role, warnings: list[str]) -> int:
    """Return a certificate's notAfter as a Unix time. Raise InvalidArgument if the requested expiry is invalid."""
    mount_max_ttl = ctx.mount_max_ttl_s or ctx.longest_ttl_s
    max_ttl = min(role.max_ttl or mount_max_ttl, mount_max_ttl)
    now, not_after = int(ctx.now.timestamp()), ctx.data.get("not_after") or ""
    if not_after and ctx.data.get("ttl"):
        raise InvalidArgument("ttl and not_after conflict: send only one of them", field="not_after")
    if role.not_after:
        expires = read_time(role.not_after)
    elif not_after:
        expires = read_time(not_after)
        if role.max_ttl and expires > now + role.max_ttl:
            expires = now + role.max_ttl
            warnings.append(
                f"not_after is later than the role allows: the certificate expires in {role.max_ttl} seconds"
            )
    else:
        ttl = ctx.data.get("ttl") or 0
        if ttl > max_ttl:
            warnings.append(f"ttl is longer than the allowed maximum and was reduced to {max_ttl} seconds")
        expires = now + min(ttl or role.ttl or ctx.lease_ttl_s or ctx.longest_ttl_s, max_ttl)
    if expires <= now:
        raise InvalidArgument("not_after is in the past", field="not_after")
    if issuer.beyond == "truncate":
        check_unexpired(issuer, ctx.now)
    return limit_to_issuer_expiry(issuer, expires)


def check_unexpired(issuer: Issuer, now: datetime) -> None:
    """Raise InvalidArgument if a certificate that is shortened to its issuer's validity would never be valid."""
    if parse_ca(issuer.certificate).not_after <= now.timestamp():
        raise InvalidArgument("the issuer has expired: renew it, or use another issuer", field="issuer_ref")


def limit_to_issuer_expiry(issuer: Issuer, not_after: int) -> int:
    """Apply the issuer's leaf_not_after_behavior to the expiry `not_after` and return the result.

    Raise InvalidArgument if the certificate would expire after the issuer and the behavior is "err".
    """
    issuer_not_after = parse_ca(issuer.certificate).not_after
    if not_after <= issuer_not_after or issuer.beyond == "permit":
        return not_after
    if issuer.beyond == "truncate":
        return issuer_not_after
    raise InvalidArgument(
        "cannot satisfy request, as TTL would result in notAfter beyond the expiration of the CA certificate: request"
        " a shorter ttl, or set leaf_not_after_behavior=truncate on the issuer",
        field="ttl",
    )


def read_time(text: str) -> int:
    """Parse an RFC 3339 timestamp into a Unix time. Raise InvalidArgument if it is malformed."""
    try:
        moment = datetime.fromisoformat(text.strip())
        return int((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp())
    except ValueError, OverflowError:
        raise InvalidArgument("not_after must be a time such as 2027-01-31T00:00:00Z", field="not_after") from None


async def urls_of(view: StorageView, issuer_id: str, issuer: Issuer) -> Urls:
    """Return the AIA, CRL and OCSP URLs for an issuer's certificates, with templates expanded."""
    settings = await records.load_settings(view)
    return await expand_urls(view, hierarchy.select_urls(issuer, settings.urls), issuer_id)


def check_templates(urls: Urls, switch: str) -> tuple[str, ...]:
    """Raise InvalidArgument for an unknown variable. Without templating, which a later write may enable, only warn.

    switch: the parameter that enables templates.
    """
    variables = dict.fromkeys(_VARIABLES if urls.templating else (), "")
    unexpanded = [name for name in URLS if any("{{" in _expand_template(url, variables) for url in getattr(urls, name))]
    if unexpanded and urls.templating:
        raise InvalidArgument(
            f"{unexpanded[0]} has a template that would not be expanded: use only {', '.join(_VARIABLES)}",
            field=unexpanded[0],
        )
    return tuple(
        f"{name} has a template that would not be expanded: set {switch}=true before you issue certificates"
        for name in unexpanded
    )


async def expand_urls(view: StorageView, urls: Urls, issuer_id: str) -> Urls:
    """Expand the templates in URLs. Raise InvalidArgument if templating is off, or a template's value is empty."""
    if not urls.templating:
        if any("{{" in url for url in _all_urls(urls)):
            raise InvalidArgument(
                "the certificate would get a URL with an unexpanded template: set enable_templating=true at"
                " config/urls, or enable_aia_url_templating=true if the issuer has its own URLs"
            )
        return urls
    own = await cluster_urls.load(view)
    variables = dict(zip(_VARIABLES, (issuer_id, own.path, own.aia_path), strict=True))
    if not issuer_id and any("{{issuer_id}}" in url for url in _all_urls(urls)):
        raise InvalidArgument("the URL templates use the id of an issuer that does not exist yet")
    for variable, parameter in (("{{cluster_path}}", "path"), ("{{cluster_aia_path}}", "aia_path")):
        if not variables[variable] and any(variable in url for url in _all_urls(urls)):
            raise InvalidArgument(
                f"the URL templates use the mount's URL, which is not configured: write {parameter} to config/cluster"
            )
    return Urls(
        **{name: tuple(_expand_template(url, variables) for url in getattr(urls, name)) for name in URLS},
        templating=True,
    )


def _all_urls(urls: Urls) -> list[str]:
    return [url for name in URLS for url in getattr(urls, name)]


def _expand_template(text: str, facts: Mapping[str, str]) -> str:
    for name, value in facts.items():
        text = text.replace(name, value)
    return text


def format_certificate(
    data: Mapping[str, Any], certificate: bytes, issuer: Issuer, private: bytes | keys.PrivateKey | None
) -> dict[str, Any]:
    """Return the response fields for a certificate that `issuer` signed, its chain and its private key."""
    parsed = parse_certificate(certificate)
    chain = [
        der for der in issuer.chain if not (data.get("remove_roots_from_chain") and hierarchy.describe(der).is_root)
    ]
    form = data.get("format") or "pem"
    encode = forms.pem if form != "der" else forms.to_base64
    parts = [encode(certificate), *map(encode, chain)]
    body: dict[str, Any] = {
        "certificate": parts[0],
        "issuing_ca": encode(issuer.certificate),
        "ca_chain": parts[1:],
        "serial_number": forms.format_serial(parsed.serial_number),
        "expiration": int(parsed.not_valid_after_utc.timestamp()),
        "authority_key_id": (parse_ca(issuer.certificate).authority_id.key_identifier or b"").hex(":"),
    }
    if private is not None:
        body |= format_private_key(data, private)
        parts.insert(0, body["private_key"])
    if form == "pem_bundle":
        body["certificate"] = "\n".join(parts)
    return body


def format_private_key(data: Mapping[str, Any], private: bytes | keys.PrivateKey) -> dict[str, str]:
    """Return the response fields for a private key, in the requested format."""
    pem = data.get("format") != "der"
    loaded = keys.load(private) if isinstance(private, bytes) else private
    key = keys.export_private_key(loaded, pem=pem, pkcs8=data.get("private_key_format") == "pkcs8")
    kind, _ = keys.type_and_bits(loaded.public_key())
    return {"private_key": key.decode() if pem else forms.to_base64(key), "private_key_type": kind}


def authority_key_id(certificate: x509.Certificate) -> str:
    """Return a certificate's authority key identifier as colon-separated hex, or "" if it has none."""
    try:
        extension = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
    except x509.ExtensionNotFound:
        return ""
    return (extension.key_identifier or b"").hex(":")
