"""Making authorities: roots that sign themselves, requests for others to sign, and signing theirs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec
from cryptography import x509

from holdfast.core.plugin import Boolean, Duration, Field, HandlerContext, Integer, Response, StorageView, Text, Texts
from holdfast.engines.pki import certificates, forms, issuers, keys, names, records
from holdfast.engines.pki.certificates import SIGNATURE_BITS, Authority, Names, Plan, Subject
from holdfast.engines.pki.issuing import CSR, ISSUER
from holdfast.engines.pki.records import Certificate, Issuer, Key
from holdfast.engines.pki.role import SUBJECT, flag
from holdfast.engines.pki.signing import FORMAT, VALID, read_time, urls_of, written, written_key
from holdfast.proto.errors import InvalidArgument

INTERNAL, EXPORTED, EXISTING = "internal", "exported", "existing"

_KEY: Mapping[str, Field] = {
    "key_type": Text("The type of the new key.", choices=keys.KEY_TYPES, default="rsa"),
    "key_bits": Integer("The key size in bits. 0 selects the default for the key type.", default=0, maximum=8192),
    "key_name": Text("The name of the new key."),
    "key_ref": Text("The id or name of the key to use if the path ends in `existing`.", default="default"),
    "signature_bits": Integer("The size of the signature's hash in bits. 0 selects it automatically.", default=0),
    "use_pss": flag("Sign with PSS padding if the key is an RSA key."),
}
_LIMITS: Mapping[str, Field] = {
    "max_path_length": Integer(
        "The maximum number of intermediate CAs below this CA. -1 means no limit.", minimum=-1, maximum=100, default=-1
    ),
    "permitted_dns_domains": Texts("Name constraint: the DNS domains for which the CA may issue certificates."),
    "not_before_duration": Duration("How far to backdate the certificate's notBefore.", default=30),
}
REQUEST: Mapping[str, Field] = {
    **names.MEMBERS, **SUBJECT, **_KEY, **FORMAT,
    "add_basic_constraints": flag("Add a basic constraints extension with CA:true to the CSR."),
}  # fmt: skip
ROOT: Mapping[str, Field] = {
    **names.MEMBERS, **SUBJECT, **_KEY, **FORMAT, **VALID, **_LIMITS,
    "issuer_name": Text("The name of the new issuer."),
}  # fmt: skip
INTERMEDIATE: Mapping[str, Field] = {
    "csr": CSR, "issuer_ref": ISSUER, **names.MEMBERS, **SUBJECT, **FORMAT, **VALID, **_LIMITS,
    "use_csr_values": Boolean("Take the subject and the alternative names from the CSR.", default=False),
    "signature_bits": _KEY["signature_bits"],
    "use_pss": _KEY["use_pss"],
}  # fmt: skip


async def generate_root(ctx: HandlerContext, view: StorageView) -> Response:
    """An authority that signs itself."""
    data = ctx.data
    key_id, private = await _key(ctx, view)
    now, warnings = int(ctx.now.timestamp()), [] if data["common_name"] else ["the certificate has no common name"]
    plan = Plan(
        public=keys.public_of(private), subject=_subject(data), names=_names(data), authority=True,
        serial=records.new_serial(ctx), path_length=_path_length(data),
        not_before=now - data["not_before_duration"], not_after=_ends(ctx, warnings),
        permitted_dns=data["permitted_dns_domains"],
    )  # fmt: skip
    certificate = await ctx.compute(certificates.sign, plan, _authority(data, private))
    issuer_id = await issuers.add(ctx, view, certificate, key_id, data["issuer_name"])
    issuer = (await records.issuer_of(view, issuer_id))[1]
    found = {**written(data, certificate, issuer, private if ctx.fields["kind"] == EXPORTED else None)}
    for name in ("ca_chain", "authority_key_id"):
        del found[name]
    known = {"issuer_id": issuer_id, "issuer_name": data["issuer_name"], "key_id": key_id, "key_name": data["key_name"]}
    _keep(view, plan, certificate, issuer_id, issuer)
    return Response(data=found | known, warnings=(*warnings, *await _lacks_urls(view)))


async def generate_request(ctx: HandlerContext, view: StorageView) -> Response:
    """A key, and a request for another authority to sign."""
    data = ctx.data
    key_id, private = await _key(ctx, view)
    made = await ctx.compute(
        _requested, _subject(data), _names(data), _authority(data, private), data["add_basic_constraints"]
    )
    pem = data["format"] != "der"
    found = {"csr": forms.pem(made, "CERTIFICATE REQUEST") if pem else forms.text64(made), "key_id": key_id}
    if ctx.fields["kind"] == EXPORTED:
        found |= written_key(data, private)
    return Response(data=found)


def _requested(subject: Subject, asked: Names, authority: Authority, constraints: bool) -> bytes:  # noqa: FBT001
    return certificates.request(subject, asked, authority, constraints=constraints)


async def cross_sign(ctx: HandlerContext, view: StorageView) -> Response:
    """A request for a key that is here, so that another authority signs it, too."""
    return await generate_request(msgspec.structs.replace(ctx, fields={**ctx.fields, "kind": EXISTING}), view)


async def sign_intermediate(ctx: HandlerContext, view: StorageView) -> Response:
    """The certificate of an authority below one of ours."""
    data = ctx.data
    issuer_id, issuer = await records.issuer_of(
        view, ctx.fields.get("issuer") or data["issuer_ref"], "issuing-certificates"
    )
    request = forms.read_request(data["csr"])
    public = request.public_key()
    keys.check_public(public, "csr")
    own = x509.load_der_x509_certificate(issuer.certificate)
    warnings: list[str] = []
    ends, last = _ends(ctx, warnings), int(own.not_valid_after_utc.timestamp())
    if ends > last:
        ends = last
        warnings.append("the certificate's validity was shortened so that it expires with its issuer")
    subject = _subject(data)
    if not subject.common_name:
        subject = msgspec.structs.replace(subject, common_name=names.common_name_of(request))
    if not (subject.common_name or subject.organization or data["use_csr_values"]):
        raise InvalidArgument("common_name is missing: a CA needs a name", field="common_name")
    plan = Plan(
        public=keys.public_der(public), authority=True, serial=records.new_serial(ctx),
        request=forms.request_der(request) if data["use_csr_values"] else b"",
        subject=subject, names=names.of_request(request) if data["use_csr_values"] else _names(data),
        path_length=_path_length(data, own), not_before=int(ctx.now.timestamp()) - data["not_before_duration"],
        not_after=ends, permitted_dns=data["permitted_dns_domains"], urls=await urls_of(view, issuer_id, issuer),
    )  # fmt: skip
    authority = Authority(
        certificate=issuer.certificate, private=await records.private_of(view, issuer),
        signature_bits=_bits(data), pss=data["use_pss"],
    )  # fmt: skip
    certificate = await ctx.compute(certificates.sign, plan, authority)
    _keep(view, plan, certificate, issuer_id, issuer)
    found = written(data, certificate, issuer, None)
    if data["format"] != "der":  # as Vault's: the new authority is the first of its chain
        found["ca_chain"] = [forms.pem(certificate), *found["ca_chain"]]
    return Response(data=found, warnings=(*warnings, *await _lacks_urls(view)))


async def generate_key(ctx: HandlerContext, view: StorageView) -> Response:
    """A key without a certificate."""
    key_id, private = await _key(ctx, view)
    found = {"key_id": key_id, "key_name": ctx.data["key_name"], "key_type": ctx.data["key_type"]}
    return Response(data=found | (written_key(ctx.data, private) if ctx.fields["kind"] == EXPORTED else {}))


KEY: Mapping[str, Field] = {name: _KEY[name] for name in ("key_type", "key_bits", "key_name")} | {
    name: FORMAT[name] for name in ("format", "private_key_format")
}


async def _key(ctx: HandlerContext, view: StorageView) -> tuple[str, bytes]:
    """The key that a request wants, made where it is not there yet, and its id."""
    kind, data = ctx.fields["kind"], ctx.data
    if kind == EXISTING:
        there = await records.index(view)
        key_id = records.resolve(there.keys, data["key_ref"], there.key)
        key = await records.find(view, f"keys/{key_id}", Key) if key_id else None
        if key is None:
            raise InvalidArgument("the mount has no such key", field="key_ref")
        return key_id, key.private
    if kind not in (INTERNAL, EXPORTED):
        raise InvalidArgument(
            "the path must end in internal, exported (which returns the private key once) or existing"
        )
    key_type = data["key_type"] or keys.USUAL
    private = await ctx.compute(keys.new_key, key_type, keys.bits_of(key_type, data["key_bits"]))
    return await issuers.add_key(ctx, view, private, data["key_name"]), private


def _authority(data: Mapping[str, Any], private: bytes) -> Authority:
    return Authority(private=private, signature_bits=_bits(data), pss=data["use_pss"])


def _bits(data: Mapping[str, Any]) -> int:
    if data["signature_bits"] not in SIGNATURE_BITS:
        raise InvalidArgument("signature_bits must be 0, 256, 384 or 512", field="signature_bits")
    return int(data["signature_bits"])


def _subject(data: Mapping[str, Any]) -> Subject:
    return Subject(
        common_name=data["common_name"], serial_number=data["serial_number"], user_ids=data["user_ids"],
        **{name: data[name] for name in SUBJECT},
    )  # fmt: skip


def _names(data: Mapping[str, Any]) -> Names:
    return names.asked_for(data)


def _path_length(data: Mapping[str, Any], above: x509.Certificate | None = None) -> int:
    """How many authorities may follow: fewer than below the one above."""
    asked: int = data["max_path_length"]
    most = None
    if above is not None:
        most = above.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length
    if most is None:
        return asked
    if most == 0:
        raise InvalidArgument(
            "the issuer cannot sign an intermediate CA: its own maximum path length is 0", field="issuer_ref"
        )
    return most - 1 if asked < 0 else min(asked, most - 1)


def _ends(ctx: HandlerContext, warnings: list[str]) -> int:
    """When the certificate of an authority ends."""
    now, most = int(ctx.now.timestamp()), ctx.mount_max_ttl_s or ctx.longest_ttl_s
    if ctx.data["not_after"]:
        return read_time(ctx.data["not_after"])
    asked = ctx.data["ttl"] or min(ctx.mount_ttl_s or ctx.longest_ttl_s, most)
    if asked > most:
        warnings.append(
            f"ttl was reduced to the mount's maximum of {most} seconds: raise it with `holdfast secrets tune"
            " -max-lease-ttl=...`"
        )
    return now + min(asked, most)


async def _lacks_urls(view: StorageView) -> tuple[str, ...]:
    urls = (await records.settings(view)).urls
    if urls.issuing_certificates or urls.crl_distribution_points or urls.ocsp_servers:
        return ()
    return ("certificates will have no CRL or OCSP URLs: write the mount's URLs to config/urls first",)


def _keep(view: StorageView, plan: Plan, certificate: bytes, issuer_id: str, issuer: Issuer) -> None:
    kept = Certificate(certificate=certificate, issuer_id=issuer_id, authority=issuer.authority, expires=plan.not_after)
    records.save(view, f"certs/{forms.dashes(plan.serial)}", kept)
