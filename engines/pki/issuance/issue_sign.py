"""The issue, sign and sign-verbatim endpoints, which issue leaf certificates."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.plugin import Field, HandlerContext, IfEmpty, Response, StorageView, Text, Texts
from holdfast.core.plugin.fields import NotNull
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.internal.context import run_without_thread
from holdfast.core.plugin.presentation import Format
from holdfast.core.plugin.records import decoded
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import keys, records
from holdfast.engines.pki.issuance import csr_parameters
from holdfast.engines.pki.issuance import name_validation as names
from holdfast.engines.pki.issuance.issuance_steps import FORMAT, VALIDITY_FIELDS, sign_and_store
from holdfast.engines.pki.references import ISSUER_REFERENCE
from holdfast.engines.pki.role import (
    ANY_KEY,
    JSON_ONLY,
    ROLE_FIELDS,
    VERBATIM,
    Role,
    check_signature_bits,
    role_to_response,
)
from holdfast.engines.pki.x509_builder import CertificateTemplate, copy_extensions, csr_key_usage, usages
from holdfast.proto.errors import InvalidArgument

ISSUE: Mapping[str, Field] = {
    **names.NAME_FIELDS,
    **VALIDITY_FIELDS,
    **FORMAT,
    "issuer_ref": Text(
        "The expected issuer. The path or the role selects the issuer, and any other is rejected.",
        refers_to=ISSUER_REFERENCE,
    ),
}
CSR = Text(
    "The certificate signing request, in PEM. It is required.",
    bytes_max=forms.PEM_BYTES_MAX,
    value_format=Format.MULTILINE,
)
"""`forms.read_csr` rejects an empty one, because Vault reports a missing issuer first."""
ISSUER = Text(
    "The id or name of the signing issuer, unless the path names one.",
    default="default",
    null_value=NotNull("issuer"),
    refers_to=ISSUER_REFERENCE,
)
SIGN: Mapping[str, Field] = {"csr": CSR, **ISSUE}
SIGN_VERBATIM: Mapping[str, Field] = {
    "csr": CSR,
    "issuer_ref": ISSUER,
    **VALIDITY_FIELDS,
    **FORMAT,
    # null keeps the default. In Vault it removes the extension, which allows every usage.
    "key_usage": Texts(
        "The key usages, unless the CSR has its own.", default=VERBATIM.key_usage, if_empty=IfEmpty.EVERYTHING
    ),
    "ext_key_usage": Texts(
        "The extended key usages, unless the CSR has its own.", if_empty=IfEmpty.EVERYTHING, keeps_blank=True
    ),
    "ext_key_usage_oids": Texts(
        "Additional extended key usages as OIDs, unless the CSR has its own.",
        if_empty=IfEmpty.EVERYTHING,
        keeps_blank=True,
    ),
    "signature_bits": ROLE_FIELDS["signature_bits"],
    "use_pss": ROLE_FIELDS["use_pss"],
}

_VERBATIM_FROM_REQUEST = ("issuer_ref", "ext_key_usage", "ext_key_usage_oids", "signature_bits", "use_pss")
_VERBATIM_FROM_ROLE = (
    *("issuer_ref", "ttl", "max_ttl", "not_before_duration"),
    *("generate_lease", "no_store", "basic_constraints_valid_for_non_ca"),
)


class _Roles(Folder[Role]):
    def to_response(self, name: str, record: Role) -> dict[str, Any]:  # noqa: ARG002
        """Return the role in Vault's response format."""
        return role_to_response(record)

    async def find(self, ctx: HandlerContext, view: StorageView) -> Role | None:
        """Return the role that the request names, or None. Every issuance needs its role, so roles are cached."""
        return await view.parsed(self._record_path(ctx), _decode_role)


def _decode_role(record: bytes | None) -> Role | None:
    return decoded(Role, record)


ROLES = _Roles("roles", Role, name="The name of the role.", capture="role")


async def _load_role(ctx: HandlerContext, view: StorageView) -> Role:
    """Return the request's role. Raise InvalidArgument if issuer_ref names another issuer than the one that signs.

    The parameter cannot select the issuer, because policies restrict issuers by path.
    """
    role, expected = await ROLES.load(ctx, view), ctx.data["issuer_ref"]
    if expected not in ("", "default"):
        signer_id, _ = await records.resolve_issuer(view, ctx.fields.get("issuer") or role.issuer_ref)
        if (await records.resolve_issuer(view, expected))[0] != signer_id:
            raise InvalidArgument(
                "issuer_ref differs from the issuer of the path or role: use issuer/NAME/issue/ROLE or"
                " issuer/NAME/sign/ROLE",
                field="issuer_ref",
            )
    return role


async def _check_issuer_first(ctx: HandlerContext, view: StorageView, role: Role, parameter: str) -> None:
    """If a parameter is empty, raise the error for a missing issuer before that for the parameter, as Vault does."""
    if ctx.vault_api and not ctx.data[parameter]:
        await records.resolve_issuer(view, ctx.fields.get("issuer") or role.issuer_ref)


async def issue(ctx: HandlerContext, view: StorageView) -> Response:
    """Generate a private key and issue a certificate for it."""
    role, data = await _load_role(ctx, view), ctx.data
    if role.key_type == ANY_KEY:
        raise InvalidArgument(
            "the role has key_type=any, so it cannot generate a key: sign a CSR with it instead", field="key_type"
        )
    await _check_issuer_first(ctx, view, role, "common_name")
    cn = names.common_name(role, data["common_name"], ctx.caller)
    sans = names.names(
        role, names.parse_requested_sans(data), cn, ctx.caller, repeat_cn=not data["exclude_cn_from_sans"]
    )
    if keys.is_fast(role.key_type, role.key_bits):
        private = await ctx.generate(run_without_thread, keys.generate, role.key_type, role.key_bits)
    else:
        private = await ctx.generate(keys.generate, role.key_type, role.key_bits)
    plan = CertificateTemplate(public=keys.public_der(private), subject=names.subject(role, data, cn), names=sans)
    return await sign_and_store(ctx, view, role, plan, private)


async def sign_csr(ctx: HandlerContext, view: StorageView) -> Response:
    """Sign a CSR, subject to the role's restrictions."""
    role, data = await _load_role(ctx, view), ctx.data
    await _check_issuer_first(ctx, view, role, "csr")
    request = forms.read_csr(data["csr"]).fields
    public = request.public_key()
    keys.check_public(public, "csr")
    check_key(role, *keys.type_and_bits(public))
    requested_sans, cn = names.parse_requested_sans(data), data["common_name"]
    supplied: dict[str, str | Sequence[str]] = {}
    if role.use_csr_common_name and (csr_name := names.csr_common_name(request, use_last=ctx.vault_api)):
        cn = supplied["common_name"] = csr_name
    if role.serial_number_source != JSON_ONLY and not data["serial_number"]:
        supplied["serial_number"] = names.csr_serial_number(request, use_last=ctx.vault_api)
        data = {**data, "serial_number": supplied["serial_number"]}
    warnings: tuple[str, ...] = ()
    if not data["user_ids"]:
        user_ids, warnings = names.csr_user_ids(request, role)
        user_ids, policy_warnings = await csr_parameters.permitted_user_ids(ctx, user_ids)
        warnings += policy_warnings
        data = {**data, "user_ids": user_ids}
    if role.use_csr_sans:
        in_csr = names.csr_sans(request)
        others = dict.fromkeys((*(requested_sans.others if ctx.vault_api else ()), *in_csr.others))
        requested_sans = msgspec.structs.replace(in_csr, others=tuple(others))
        supplied |= csr_parameters.from_sans(in_csr, cn)
    await csr_parameters.authorize(ctx, supplied)
    cn = names.common_name(role, cn, ctx.caller)
    sans = names.names(role, requested_sans, cn, ctx.caller, repeat_cn=not data["exclude_cn_from_sans"])
    plan = CertificateTemplate(public=keys.public_der(public), subject=names.subject(role, data, cn), names=sans)
    response = await sign_and_store(ctx, view, role, plan)
    return msgspec.structs.replace(response, warnings=(*response.warnings, *warnings))


async def sign_verbatim(ctx: HandlerContext, view: StorageView) -> Response:
    """Sign a CSR with its own subject and extensions, without checking its names."""
    check_signature_bits(ctx.data["signature_bits"])
    overrides = {name: ctx.data[name] for name in _VERBATIM_FROM_REQUEST}
    if ctx.fields.get("role"):
        role = await ROLES.load(ctx, view)
        overrides |= {name: getattr(role, name) for name in _VERBATIM_FROM_ROLE}
    await _check_issuer_first(ctx, view, msgspec.structs.replace(VERBATIM, **overrides), "csr")
    request_der, request = forms.read_csr(ctx.data["csr"])
    public = request.public_key()
    keys.check_public(public, "csr")
    await csr_parameters.authorize(ctx, csr_parameters.from_usages(request))
    overrides["key_usage"] = csr_key_usage(request) or ctx.data["key_usage"]
    plan = CertificateTemplate(
        public=keys.public_der(public),
        request=request_der,
        reencode_request=ctx.vault_api,
        extensions=copy_extensions(request, usages(csr_key_usage(request))),
    )
    return await sign_and_store(ctx, view, msgspec.structs.replace(VERBATIM, **overrides), plan)


def check_key(role: Role, kind: str, bits: int) -> None:
    """Raise InvalidArgument unless the role allows keys of this type and size."""
    if role.key_type == ANY_KEY:
        return
    if kind != role.key_type:
        raise InvalidArgument(f"role requires keys of type {role.key_type}", field="csr")
    if 0 < bits < role.key_bits:  # an Ed25519 key has no size
        raise InvalidArgument(f"the role signs keys of at least {role.key_bits} bits", field="csr")
