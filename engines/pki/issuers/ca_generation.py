"""The endpoints that generate root CAs, keys and intermediate CSRs, and that sign other CAs."""

from collections.abc import Mapping
from typing import Any

import msgspec
from cryptography import x509

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.fields import NotNull
from holdfast.core.plugin.helpers.crypto.signing_context import (
    MANAGED_KEY_FIELDS,
    names_managed_key,
    resolve_managed_key,
)
from holdfast.core.plugin.helpers.crypto.x509_names import extension_of
from holdfast.core.plugin.presentation import Format
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import keys, records
from holdfast.engines.pki import x509_builder as certificates
from holdfast.engines.pki.issuance import csr_parameters, name_constraints
from holdfast.engines.pki.issuance import name_validation as names
from holdfast.engines.pki.issuance.issuance_steps import (
    FORMAT,
    VALIDITY_FIELDS,
    check_unexpired,
    effective_signature_bits,
    expand_urls,
    format_certificate,
    format_private_key,
    limit_to_issuer_expiry,
    read_time,
    urls_of,
)
from holdfast.engines.pki.issuance.issue_sign import CSR, ISSUER
from holdfast.engines.pki.issuers import ca_subject, issuer_endpoints
from holdfast.engines.pki.issuers.ca_certificates import parse_ca
from holdfast.engines.pki.records import ALWAYS_ERR, Certificate, Issuer, Key, Urls
from holdfast.engines.pki.references import KEY_REFERENCE
from holdfast.engines.pki.role import SUBJECT, check_signature_bits, flag
from holdfast.engines.pki.signers import load_signer, signer_of
from holdfast.engines.pki.x509_builder import (
    CA_USAGES,
    SUBJECT_ORDERS,
    CertificateTemplate,
    EncodedExtension,
    SigningCa,
    SubjectAltNames,
)
from holdfast.proto.errors import InvalidArgument

INTERNAL = "internal"
EXPORTED = "exported"
EXISTING = "existing"
KMS = "kms"

_KEY: Mapping[str, Field] = {
    "key_type": Text("The type of the new key.", choices=keys.KEY_TYPES, default="rsa", null_value=NotNull()),
    "key_bits": Integer("The key size in bits. 0 selects the default for the key type.", maximum=8192, null_value=0),
    "key_name": Text("The name of the new key.", null_value=NotNull()),
    "key_ref": Text(
        "The id or name of the key to use if the path ends in `existing`.",
        default="default",
        null_value="",
        refers_to=KEY_REFERENCE,
    ),
    **MANAGED_KEY_FIELDS,
    "signature_bits": Integer("The size of the signature's hash in bits. 0 selects it automatically.", default=0),
    "use_pss": flag("Sign with PSS padding if the key is an RSA key."),
}
_LIMITS: Mapping[str, Field] = {
    "max_path_length": Integer(
        "The maximum number of intermediate CAs below this CA. -1 means no limit.",
        minimum=-1,
        maximum=100,
        default=-1,
        null_value=0,
    ),
    **name_constraints.FIELDS,
    "key_usage": Texts(
        "Key usages in addition to CertSign and CRLSign, such as DigitalSignature.", if_empty=IfEmpty.NOTHING
    ),
    "not_before_duration": Duration("How far to backdate the certificate's notBefore.", default=30),
}
_SUBJECT: Mapping[str, Field] = {
    **SUBJECT,
    "subject_order": Text(
        "The order of the subject's attributes: vault or legacy (C, O, OU, L, ST). Defaults to vault, unless an"
        " issuer of the mount or the CSR has the same subject in the legacy order.",
        choices=tuple(SUBJECT_ORDERS),
    ),
}
REQUEST: Mapping[str, Field] = {
    **names.NAME_FIELDS,
    **_SUBJECT,
    **_KEY,
    **FORMAT,
    "add_basic_constraints": flag("Add a basic constraints extension with CA:true to the CSR."),
    "key_usage": Texts("The key usages that the CSR requests, such as CertSign and CRLSign.", if_empty=IfEmpty.NOTHING),
    **dict.fromkeys(("ttl", "not_before_duration"), Duration("Has no effect: a CSR has no validity period.")),
    "not_after": Text("Has no effect: a CSR has no validity period.", value_format=Format.TIME),
}
ROOT: Mapping[str, Field] = {
    **names.NAME_FIELDS,
    **_SUBJECT,
    **_KEY,
    **FORMAT,
    **VALIDITY_FIELDS,
    **_LIMITS,
    "issuer_name": Text("The name of the new issuer.", null_value=NotNull()),
}
INTERMEDIATE: Mapping[str, Field] = {
    "csr": CSR,
    "issuer_ref": ISSUER,
    **names.NAME_FIELDS,
    **_SUBJECT,
    **FORMAT,
    **VALIDITY_FIELDS,
    **_LIMITS,
    "use_csr_values": Boolean(
        "Take the subject, alternative names, usages, constraints and other extensions from the CSR.", default=False
    ),
    "enforce_leaf_not_after_behavior": flag(
        "Apply the issuer's leaf_not_after_behavior, instead of shortening the validity to that of the issuer."
    ),
    "skid": Text(
        "The subject key identifier, in hex. Defaults to the hash of the key.",
        pattern="([0-9A-Fa-f]{2}:?)+",
        rule="hexadecimal bytes, with or without colons",
        label="Subject key ID",
    ),
    "issuer_name": Text("Has no effect: signing does not create an issuer."),
    "signature_bits": _KEY["signature_bits"],
    "use_pss": _KEY["use_pss"],
}
SELF_ISSUED: Mapping[str, Field] = {
    "certificate": Text(
        "The self-issued CA certificate to sign, in PEM.",
        bytes_max=forms.PEM_BYTES_MAX,
        required=True,
        value_format=Format.MULTILINE,
    ),
    "issuer_ref": ISSUER,
    "require_matching_certificate_algorithms": flag(
        "Require the certificate and the issuer to have the same key type."
    ),
}


async def generate_root(ctx: HandlerContext, view: StorageView) -> Response:
    """Generate a self-signed root CA."""
    data = ctx.data
    key_id, key = await _key(ctx, view)
    now, warnings = int(ctx.now.timestamp()), [] if data["common_name"] else ["the certificate has no common name"]
    warnings += name_constraints.request_warnings(data)
    plan = CertificateTemplate(
        public=key.public,
        subject=ca_subject.from_request(data),
        names=_names(data),
        authority=True,
        serial=records.new_serial(ctx),
        path_length=_path_length(data),
        not_before=now - data["not_before_duration"],
        not_after=_ca_not_after(ctx, warnings),
        key_usage=certificates.usages(data["key_usage"]),
        name_constraints=_name_constraints(data),
        urls=await _root_urls(view, warnings),
    )
    plan = await ca_subject.preserve(view, plan, order=data["subject_order"])
    certificate = await signer_of(ctx, view, key).sign(certificates.sign, plan, _self_signing(ctx, key))
    issuer_id = await issuer_endpoints.add(ctx, view, certificate, data["issuer_name"])
    issuer = (await records.resolve_issuer(view, issuer_id))[1]
    if ctx.vault_api:  # Vault signs a root's CRLs as it signed the root
        issuer = msgspec.structs.replace(issuer, revocation_algorithm=certificates.algorithm_of(certificate))
        records.save(view, f"issuers/{issuer_id}", issuer)
    body = {**format_certificate(data, certificate, issuer, key.private if ctx.fields["kind"] == EXPORTED else None)}
    for name in ("ca_chain", "authority_key_id"):
        del body[name]
    identifiers = {
        "issuer_id": issuer_id,
        "issuer_name": data["issuer_name"],
        "key_id": key_id,
        "key_name": (await records.load_index(view)).keys[key_id].name,
    }
    _store_certificate(view, plan, certificate, issuer_id, issuer)
    return Response(data=body | identifiers, warnings=(*warnings, *await _missing_url_warnings(view)))


async def rotate_root(ctx: HandlerContext, view: StorageView) -> Response:
    """Generate another root CA. Its default name is `next`, which `root/replace` selects."""
    if ctx.data["issuer_name"]:
        return await generate_root(ctx, view)
    if not records.resolve((await records.load_index(view)).issuers, "next", ""):
        return await generate_root(msgspec.structs.replace(ctx, data={**ctx.data, "issuer_name": "next"}), view)
    response = await generate_root(ctx, view)
    warning = 'the new issuer has no name, because another is named "next": pass its id to root/replace as default'
    return msgspec.structs.replace(response, warnings=(*response.warnings, warning))


async def generate_csr(ctx: HandlerContext, view: StorageView) -> Response:
    """Generate a CSR for an intermediate CA, with a new or existing key."""
    data = ctx.data
    key_id, key = await _key(ctx, view)
    plan = CertificateTemplate(
        public=key.public,
        subject=ca_subject.from_request(data),
        names=_names(data),
        constraints=data["add_basic_constraints"],
        key_usage=certificates.usages(data["key_usage"]),
    )
    plan = await ca_subject.preserve(view, plan, order=data["subject_order"])
    csr = await signer_of(ctx, view, key).sign(certificates.build_csr, plan, _self_signing(ctx, key))
    pem = data["format"] != "der"
    body = {"csr": forms.pem(csr, "CERTIFICATE REQUEST") if pem else forms.to_base64(csr), "key_id": key_id}
    if ctx.fields["kind"] == EXPORTED:
        body |= format_private_key(data, key.private)
    return Response(data=body)


async def _root_urls(view: StorageView, warnings: list[str]) -> Urls:
    """Return the mount's URLs for a new root, or none if a template needs what is not known yet."""
    settings = await records.load_settings(view)
    try:
        return await expand_urls(view, settings.urls, "")
    except InvalidArgument:
        warnings.append("the root certificate has no CRL or OCSP URLs, because their templates cannot be expanded yet")
        return Urls()


async def cross_sign(ctx: HandlerContext, view: StorageView) -> Response:
    """Generate a CSR for an existing key, so that another CA can cross-sign it."""
    return await generate_csr(msgspec.structs.replace(ctx, fields={**ctx.fields, "kind": EXISTING}), view)


async def sign_intermediate(ctx: HandlerContext, view: StorageView) -> Response:
    """Sign the CSR of an intermediate CA with one of the mount's issuers."""
    data = ctx.data
    issuer_id, issuer = await records.resolve_issuer(
        view, ctx.fields.get("issuer") or data["issuer_ref"], "issuing-certificates"
    )
    request = forms.read_csr(data["csr"])
    public = request.fields.public_key()
    keys.check_public(public, "csr")
    await csr_parameters.authorize(ctx, _supplied_by_csr(request.fields, data))
    ca_cert = parse_certificate(issuer.certificate)
    warnings = list(name_constraints.request_warnings(data))
    not_after, issuer_not_after = _ca_not_after(ctx, warnings), int(ca_cert.not_valid_after_utc.timestamp())
    if data["enforce_leaf_not_after_behavior"] or issuer.beyond == ALWAYS_ERR:
        not_after = limit_to_issuer_expiry(issuer, not_after)
    elif not_after > issuer_not_after:
        not_after = issuer_not_after
        warnings.append("the certificate's validity was shortened so that it expires with its issuer")
    if not_after == issuer_not_after:
        check_unexpired(issuer, ctx.now)
    common_name = data["common_name"] or names.csr_common_name(request.fields)
    subject = ca_subject.from_request({**data, "common_name": common_name})
    if not (subject.common_name or subject.organization or data["use_csr_values"]):
        raise InvalidArgument("common_name is missing: a CA needs a name", field="common_name")
    plan = CertificateTemplate(
        public=keys.public_der(public),
        authority=True,
        serial=records.new_serial(ctx),
        subject=subject,
        names=_names({**data, "common_name": subject.common_name}),
        key_id=bytes.fromhex(data["skid"].replace(":", "")),
        path_length=_path_length(data, ca_cert),
        not_before=int(ctx.now.timestamp()) - data["not_before_duration"],
        not_after=not_after,
        key_usage=certificates.usages(data["key_usage"]),
        name_constraints=_name_constraints(data),
        reencode_request=ctx.vault_api,
        urls=await urls_of(view, issuer_id, issuer),
    )
    if data["use_csr_values"]:
        plan = _with_csr_values(plan, request, data)
        if ctx.vault_api and data["other_sans"]:
            plan = certificates.with_other_names(plan, names.parse_requested_sans(data).others)
    plan = await ca_subject.preserve(view, plan, request, order=data["subject_order"])
    signer = await load_signer(ctx, view, issuer)
    authority = SigningCa(
        certificate=issuer.certificate,
        signature_bits=_signature_bits(ctx, parse_ca(issuer.certificate).key_type),
        pss=data["use_pss"],
    )
    certificate = await signer.sign(certificates.sign, plan, authority)
    try:
        name_constraints.check(certificate, issuer, ctx.now)
    except InvalidArgument:  # a CA's name, such as "Issuing", is not meant as a host name
        plan = msgspec.structs.replace(plan, names=_names({**data, "common_name": ""}))
        certificate = await signer.sign(certificates.sign, plan, authority)
        name_constraints.check(certificate, issuer, ctx.now)
    _store_certificate(view, plan, certificate, issuer_id, issuer)
    body = format_certificate(data, certificate, issuer, None)
    encode = forms.to_base64 if data["format"] == "der" else forms.pem
    body["ca_chain"] = [encode(certificate), *body["ca_chain"]]  # as in Vault, the chain starts with the new CA
    return Response(data=body, warnings=(*warnings, *await _missing_url_warnings(view)))


async def sign_self_issued(ctx: HandlerContext, view: StorageView) -> Response:
    """Cross-sign a self-issued CA certificate, such as the next root. As in Vault, the result is not stored."""
    issuer_id, issuer = await records.resolve_issuer(
        view, ctx.fields.get("issuer") or ctx.data["issuer_ref"], "issuing-certificates"
    )
    given = forms.read_certificates_der(ctx.data["certificate"], "certificate")
    if len(given) != 1:
        raise InvalidArgument("certificate must contain exactly one certificate", field="certificate")
    original = parse_certificate(given[0])
    issuer_endpoints.check_is_ca(original, "certificate")
    if original.issuer != original.subject:
        raise InvalidArgument(
            "given certificate is not self-issued: use sign-intermediate with a CSR instead", field="certificate"
        )
    keys.check_public(original.public_key(), "certificate")
    key_types = {
        keys.type_and_bits(certificate.public_key())[0]
        for certificate in (original, parse_certificate(issuer.certificate))
    }
    if ctx.data["require_matching_certificate_algorithms"] and len(key_types) > 1:
        raise InvalidArgument(
            "the certificate and the issuer have different key types: unset require_matching_certificate_algorithms",
            field="certificate",
        )
    urls = await urls_of(view, issuer_id, issuer)
    signer = await load_signer(ctx, view, issuer)
    signed = await signer.sign(certificates.reissue, given[0], urls, issuer.certificate)
    return Response(data={"certificate": forms.pem(signed), "issuing_ca": forms.pem(issuer.certificate)})


def _supplied_by_csr(csr: x509.CertificateSigningRequest, data: Mapping[str, Any]) -> csr_parameters.Parameters:
    """Return the values that a CA's CSR supplies in place of parameters. Its constraints only restrict the CA."""
    common_name = names.csr_common_name(csr)
    if not data["use_csr_values"]:
        return {} if data["common_name"] else {"common_name": common_name}
    return {
        **csr_parameters.from_subject(csr, data),
        **csr_parameters.from_sans(names.csr_sans(csr), common_name),
        "key_usage": csr_parameters.from_usages(csr)["key_usage"],
    }


def _with_csr_values(plan: CertificateTemplate, request: forms.Csr, data: Mapping[str, Any]) -> CertificateTemplate:
    """Add the CSR's subject and extensions to a CA's template. The CSR can tighten constraints but not relax them."""
    csr = request.fields
    basic = extension_of(csr, x509.BasicConstraints)
    lengths = [length for length in (plan.path_length, basic and basic.path_length) if length not in (None, -1)]
    constraints = _name_constraints(data, extension_of(csr, x509.NameConstraints))
    key_usage = (*CA_USAGES, *plan.key_usage, *certificates.usages(certificates.csr_key_usage(csr)))
    return msgspec.structs.replace(
        plan,
        request=request.der,
        names=names.csr_sans(csr),
        path_length=min(lengths, default=-1),
        name_constraints=constraints,
        extensions=certificates.copy_extensions(csr, key_usage, constraints),
    )


def _name_constraints(data: Mapping[str, Any], in_csr: x509.NameConstraints | None = None) -> EncodedExtension | None:
    constraints = name_constraints.from_request(data, in_csr)
    return certificates.encode_extension(constraints, critical=True) if constraints else None


async def generate_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Generate a key without a certificate."""
    key_id, key = await _key(ctx, view)
    body = {
        "key_id": key_id,
        "key_name": ctx.data["key_name"],
        "key_type": key.type if key.managed else ctx.data["key_type"],
    }
    return Response(data=body | (format_private_key(ctx.data, key.private) if ctx.fields["kind"] == EXPORTED else {}))


KEY: Mapping[str, Field] = {name: _KEY[name] for name in ("key_type", "key_bits", "key_name", *MANAGED_KEY_FIELDS)} | {
    name: FORMAT[name] for name in ("format", "private_key_format")
}


async def select_lock(ctx: HandlerContext, view: StorageView) -> str:  # noqa: ARG001
    """Serialize requests that generate a key. Others may wait for the HSM, and must not delay another issuer's."""
    return "" if ctx.fields["kind"] in (EXISTING, KMS) else "generate"


async def _key(ctx: HandlerContext, view: StorageView) -> tuple[str, Key]:
    """Return the id and the key for a CA: a new or an existing key, as the request path specifies."""
    kind, data = ctx.fields["kind"], ctx.data
    if kind == KMS:
        managed = Key.from_managed(await resolve_managed_key(ctx, view))
        return await issuer_endpoints.add_managed_key(ctx, view, managed, data["key_name"]), managed
    if names_managed_key(ctx):  # Vault ignores it, and stores a key that was meant to stay in the HSM
        raise InvalidArgument(
            "a managed key needs a path that ends in kms. Once the mount has it, key_ref names it like any other key",
            field="managed_key_name" if data["managed_key_name"] else "managed_key_id",
        )
    if kind == EXISTING:
        if ctx.vault_api and data["key_bits"] is not None:
            raise InvalidArgument("key_bits does not apply to an existing key: omit it", field="key_bits")
        if ctx.vault_api and data.get("key_ref") == "":
            raise InvalidArgument("key_ref is empty: name a key, or omit it for the default key", field="key_ref")
        index = await records.load_index(view)
        key_id = records.resolve(index.keys, data["key_ref"], index.key)
        key = await records.find(view, f"keys/{key_id}", Key) if key_id else None
        if key is None:
            raise InvalidArgument("the mount has no such key", field="key_ref")
        key.check_enabled(key_id)
        return key_id, key
    if kind not in (INTERNAL, EXPORTED):
        raise InvalidArgument(
            "the path must end in internal, exported (which returns the private key once), existing or kms"
        )
    key_type = data["key_type"] or keys.DEFAULT_KEY_TYPE
    private = await ctx.generate(keys.new_key, key_type, keys.resolve_key_bits(key_type, data["key_bits"] or 0))
    key = Key(private=private, type=key_type)
    return await issuer_endpoints.add_key(ctx, view, key, data["key_name"]), key


def _self_signing(ctx: HandlerContext, key: Key) -> SigningCa:
    return SigningCa(signature_bits=_signature_bits(ctx, key.type), pss=ctx.data["use_pss"])


def _signature_bits(ctx: HandlerContext, key_type: str) -> int:
    check_signature_bits(ctx.data["signature_bits"])
    return effective_signature_bits(ctx, ctx.data["signature_bits"], key_type)


def _names(data: Mapping[str, Any]) -> SubjectAltNames:
    """Return a CA's alternative names. As in Vault, a common name that looks like a host name is one of them."""
    cn = data["common_name"]
    is_name = not data["exclude_cn_from_sans"] and (
        (names.is_host(cn) and "_" not in cn) or (cn.isascii() and cn.count("@") == 1)
    )
    return names.with_common_name(names.parse_requested_sans(data), cn if is_name else "")


def _path_length(data: Mapping[str, Any], above: x509.Certificate | None = None) -> int:
    """Return the requested maximum path length, capped below that of the parent CA `above`."""
    requested: int = data["max_path_length"]
    parent_limit = None
    if above is not None:
        parent_limit = above.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length
    if parent_limit is None:
        return requested
    if parent_limit == 0:
        raise InvalidArgument(
            "the issuer cannot sign an intermediate CA: its own maximum path length is 0", field="issuer_ref"
        )
    return parent_limit - 1 if requested < 0 else min(requested, parent_limit - 1)


def _ca_not_after(ctx: HandlerContext, warnings: list[str]) -> int:
    """Return the expiry of a CA certificate as a Unix time."""
    now, max_ttl = int(ctx.now.timestamp()), ctx.mount_max_ttl_s or ctx.longest_ttl_s
    if ctx.data["not_after"]:
        return read_time(ctx.data["not_after"])
    ttl = ctx.data["ttl"] or min(ctx.lease_ttl_s or ctx.longest_ttl_s, max_ttl)
    if ttl > max_ttl:
        warnings.append(
            f"ttl was reduced to the mount's maximum of {max_ttl} seconds: raise it with `holdfast secrets tune"
            " -max-lease-ttl=...`"
        )
    return now + min(ttl, max_ttl)


async def _missing_url_warnings(view: StorageView) -> tuple[str, ...]:
    urls = (await records.load_settings(view)).urls
    if urls.issuing_certificates or urls.crl_distribution_points or urls.ocsp_servers:
        return ()
    return ("certificates will have no CRL or OCSP URLs: write the mount's URLs to config/urls first",)


def _store_certificate(
    view: StorageView, plan: CertificateTemplate, certificate: bytes, issuer_id: str, issuer: Issuer
) -> None:
    record = Certificate(
        certificate=certificate, issuer_id=issuer_id, authority=issuer.authority, expires=plan.not_after
    )
    records.save(view, f"certs/{forms.serial_key(plan.serial)}", record)
