"""Signing: which issuer, until when, what it says of itself, and how the answer is written."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import msgspec
from cryptography import x509

from holdfast.core.plugin import Boolean, Duration, Field, HandlerContext, NewLease, Response, StorageView, Text
from holdfast.engines.pki import forms, keys, records
from holdfast.engines.pki.certificates import Authority, Plan, purposes, sign, usages
from holdfast.engines.pki.records import Certificate, Issuer, Urls
from holdfast.engines.pki.role import Role
from holdfast.proto.errors import InvalidArgument

URLS = ("issuing_certificates", "crl_distribution_points", "delta_crl_distribution_points", "ocsp_servers")

FORMAT: Mapping[str, Field] = {
    "format": Text("The encoding of the returned certificates.", choices=("pem", "der", "pem_bundle"), default="pem"),
    "private_key_format": Text(
        "The encoding of the private key: der (the key type's own format) or pkcs8.", choices=("der", "pkcs8")
    ),
    "remove_roots_from_chain": Boolean("Omit root certificates from ca_chain.", default=False),
}
VALID: Mapping[str, Field] = {
    "ttl": Duration("The validity period of the certificate."),
    "not_after": Text("The expiry time, instead of ttl, such as 2027-01-31T00:00:00Z."),
}


async def signed(
    ctx: HandlerContext, view: StorageView, role: Role, plan: Plan, private: bytes | None = None
) -> Response:
    """Sign what a role allowed, keep it, and tell of it. private: the new key, if there is one."""
    issuer_id, issuer = await records.issuer_of(
        view, ctx.fields.get("issuer") or role.issuer_ref, "issuing-certificates"
    )
    warnings: list[str] = []
    not_after = expiry(ctx, issuer, role, warnings)
    flags = [role.server_flag, role.client_flag, role.code_signing_flag, role.email_protection_flag]
    by_flag = ("serverauth", "clientauth", "codesigning", "emailprotection")
    chosen = [name for name, on in zip(by_flag, flags, strict=True) if on]
    plan = msgspec.structs.replace(
        plan,
        serial=records.new_serial(ctx),
        not_before=int(ctx.now.timestamp()) - role.not_before_duration,
        not_after=not_after,
        key_usage=usages(role.key_usage),
        purposes=tuple(dict.fromkeys((*purposes((*chosen, *role.ext_key_usage)), *role.ext_key_usage_oids))),
        policies=role.policy_identifiers,
        constraints=role.basic_constraints_valid_for_non_ca,
        urls=await urls_of(view, issuer_id, issuer),
    )
    authority = Authority(
        certificate=issuer.certificate, private=await records.private_of(view, issuer),
        signature_bits=role.signature_bits, pss=role.use_pss,
    )  # fmt: skip
    certificate = await ctx.compute(sign, plan, authority)
    if not role.no_store:
        kept = Certificate(certificate=certificate, issuer_id=issuer_id, authority=issuer.authority, expires=not_after)
        records.save(view, f"certs/{forms.dashes(plan.serial)}", kept)
    lease = None
    if role.generate_lease:
        left = max(1, not_after - int(ctx.now.timestamp()))
        lease = NewLease(ttl_s=left, max_ttl_s=left, renewable=False, private={"serial": forms.dashes(plan.serial)})
    answer = written(ctx.data, certificate, issuer, private)
    return Response(data=answer, warnings=tuple(warnings), lease=lease)


def expiry(ctx: HandlerContext, issuer: Issuer, role: Role, warnings: list[str]) -> int:
    """When a certificate ends, as a Unix time. Raises InvalidArgument."""
    longest = ctx.mount_max_ttl_s or ctx.longest_ttl_s
    most = min(role.max_ttl or longest, longest)
    now, fixed = int(ctx.now.timestamp()), ctx.data.get("not_after") or ""
    if fixed and ctx.data.get("ttl"):
        raise InvalidArgument("ttl and not_after conflict: send only one of them", field="not_after")
    if role.not_after:
        ends = read_time(role.not_after)
    elif fixed:
        ends = read_time(fixed)
        if role.max_ttl and ends > now + role.max_ttl:
            ends = now + role.max_ttl
            warnings.append(
                f"not_after is later than the role allows: the certificate expires in {role.max_ttl} seconds"
            )
    else:
        asked = ctx.data.get("ttl") or 0
        if asked > most:
            warnings.append(f"ttl is longer than the allowed maximum and was reduced to {most} seconds")
        ends = now + min(asked or role.ttl or ctx.mount_ttl_s or ctx.longest_ttl_s, most)
    if ends <= now:
        raise InvalidArgument("not_after is in the past", field="not_after")
    return within(issuer, ends)


def within(issuer: Issuer, ends: int) -> int:
    """The end of what an issuer signs. Raises InvalidArgument when that would outlive it and may not."""
    own = int(x509.load_der_x509_certificate(issuer.certificate).not_valid_after_utc.timestamp())
    if ends <= own or issuer.beyond == "permit":
        return ends
    if issuer.beyond == "truncate":
        return own
    raise InvalidArgument(
        "the certificate would be valid for longer than its issuer: request a shorter ttl, or set"
        " leaf_not_after_behavior=truncate on the issuer",
        field="ttl",
    )


def read_time(text: str) -> int:
    """A time in RFC 3339 as a Unix time. Raises InvalidArgument."""
    try:
        moment = datetime.fromisoformat(text.strip())
        return int((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp())
    except (ValueError, OverflowError):
        raise InvalidArgument("not_after must be a time such as 2027-01-31T00:00:00Z", field="not_after") from None


async def urls_of(view: StorageView, issuer_id: str, issuer: Issuer) -> Urls:
    """Where those who check what an issuer signs are to look."""
    settings = await records.settings(view)
    urls = settings.urls if issuer.urls is None else issuer.urls
    if not urls.templating:
        return urls
    facts = {
        "{{issuer_id}}": issuer_id, "{{cluster_path}}": settings.path, "{{cluster_aia_path}}": settings.aia_path,
    }  # fmt: skip
    if not (settings.path and settings.aia_path) and any("{{cluster" in one for one in _places(urls)):
        raise InvalidArgument(
            "the URL templates use the mount's URL, which is not configured: write it to config/cluster"
        )
    return Urls(
        **{name: tuple(_filled(one, facts) for one in getattr(urls, name)) for name in URLS}, templating=True
    )  # fmt: skip


def _places(urls: Urls) -> list[str]:
    return [place for name in URLS for place in getattr(urls, name)]


def _filled(text: str, facts: Mapping[str, str]) -> str:
    for name, value in facts.items():
        text = text.replace(name, value)
    return text


def written(data: Mapping[str, Any], certificate: bytes, issuer: Issuer, private: bytes | None) -> dict[str, Any]:
    """A certificate, its issuers and its key as they were asked for."""
    parsed = x509.load_der_x509_certificate(certificate)
    chain = [one for one in issuer.chain if not (data.get("remove_roots_from_chain") and is_root(one))]
    form = data.get("format") or "pem"
    text = forms.pem if form != "der" else forms.text64
    parts = [text(certificate), *map(text, chain)]
    found: dict[str, Any] = {
        "certificate": parts[0],
        "issuing_ca": text(issuer.certificate),
        "ca_chain": parts[1:],
        "serial_number": forms.colons(parsed.serial_number),
        "expiration": int(parsed.not_valid_after_utc.timestamp()),
        "authority_key_id": authority_key_id(parsed),
    }
    if private is not None:
        found |= written_key(data, private)
        parts.insert(0, found["private_key"])
    if form == "pem_bundle":
        found["certificate"] = "\n".join(parts)
    return found


def written_key(data: Mapping[str, Any], private: bytes) -> dict[str, str]:
    """A private key as it was asked for."""
    pem = data.get("format") != "der"
    key = keys.shown(private, pem=pem, pkcs8=data.get("private_key_format") == "pkcs8")
    kind, _ = keys.kind_of(keys.load(private).public_key())
    return {"private_key": key.decode() if pem else forms.text64(key), "private_key_type": kind}


def is_root(certificate: bytes) -> bool:
    """Whether a certificate names itself as its issuer."""
    parsed = x509.load_der_x509_certificate(certificate)
    return parsed.issuer == parsed.subject


def authority_key_id(certificate: x509.Certificate) -> str:
    """The id of the key that signed it, as people see it."""
    try:
        found = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
    except x509.ExtensionNotFound:
        return ""
    return (found.key_identifier or b"").hex(":")
