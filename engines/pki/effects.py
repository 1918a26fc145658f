"""Declares which PKI API paths do the same thing, so that a policy restriction on one covers the others."""

from collections.abc import Sequence

from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.effects import Check, Effect, Via
from holdfast.engines.pki.records import Index


def _vault_routes(*patterns: str) -> tuple[Via, ...]:
    """Describe Vault's other API paths for a PKI operation, so that the rules on its canonical route cover them."""
    return tuple(Via(f"update {pattern}", Check.NOT_EXCLUDED) for pattern in patterns)


ISSUE = Effect(
    "role.issue",
    "update issue/{role}",
    (
        *_vault_routes("issuer/{issuer}/issue/{role}"),
        *(
            Via(f"update managed/{folder}/{{name}}", Check.GRANTED, in_handler=True)
            for folder in ("certificates", "policies", "import", "issuers")
        ),
        Via("read managed/private/{name}/{version}", Check.WILDCARD, in_handler=True),
        Via("update managed/jose/{operation}/{name}", Check.WILDCARD, in_handler=True),
    ),
)
RENEW = Effect("certificate.create_version", "update managed/certificates/{name}")
PURGE = Effect("certificate.purge", "delete managed/deleted/{name}")


def _by_reference(name: str, route: str, *others: str) -> Effect:
    """Declare an operation on an issuer or key for policy checks under each of its paths: ID, name and "default"."""
    routes = [Via(one, Check.NOT_EXCLUDED, in_handler=True, any_name=True) for one in (route, *others)]
    return Effect(name, route, routes)


UPDATE_ISSUER = _by_reference("issuer.update", "update issuer/{issuer}")
PATCH_ISSUER = _by_reference("issuer.patch", "patch issuer/{issuer}")
REVOKE_ISSUER = _by_reference("issuer.revoke", "update issuer/{issuer}/revoke")
DELETE_ISSUER = _by_reference("issuer.delete", "delete issuer/{issuer}", "delete root")
RESIGN_CRLS = _by_reference("issuer.resign_crls", "update issuer/{issuer}/resign-crls")
SIGN_CRL = _by_reference("issuer.sign_crl", "update issuer/{issuer}/sign-revocation-list")
RENAME_KEY = _by_reference("issuer_key.rename", "update key/{key}")
DELETE_KEY = _by_reference("issuer_key.delete", "delete key/{key}", "delete root")

EFFECTS = (
    UPDATE_ISSUER,
    PATCH_ISSUER,
    REVOKE_ISSUER,
    DELETE_ISSUER,
    RESIGN_CRLS,
    SIGN_CRL,
    RENAME_KEY,
    DELETE_KEY,
    ISSUE,
    RENEW,
    PURGE,
    Effect("role.sign", "update sign/{role}", _vault_routes("issuer/{issuer}/sign/{role}")),
    Effect(
        "issuer.sign_verbatim",
        "update sign-verbatim",
        _vault_routes("sign-verbatim/{role}", "issuer/{issuer}/sign-verbatim", "issuer/{issuer}/sign-verbatim/{role}"),
    ),
    Effect(
        "issuer.sign_intermediate", "update root/sign-intermediate", _vault_routes("issuer/{issuer}/sign-intermediate")
    ),
    Effect(
        "issuer.sign_self_issued", "update root/sign-self-issued", _vault_routes("issuer/{issuer}/sign-self-issued")
    ),
    Effect(
        "issuer.generate_root",
        "update root/generate/{kind}",
        _vault_routes("root/rotate/{kind}", "issuers/generate/root/{kind}"),
    ),
    Effect(
        "issuer.generate_intermediate",
        "update intermediate/generate/{kind}",
        (
            *_vault_routes("issuers/generate/intermediate/{kind}"),
            Via("update intermediate/cross-sign", Check.NOT_EXCLUDED, fixed={"kind": "existing"}),
        ),
    ),
    Effect("issuer.import", "update config/ca", _vault_routes("issuers/import/bundle", "issuers/import/cert")),
    Effect("issuer.set_default", "update config/issuers", _vault_routes("root/replace")),
    Effect("certificate.list", "list certs", (Via("list certs/detailed", Check.NOT_EXCLUDED),)),
    Effect("certificate.revoke", "update revoke", _vault_routes("revoke-with-key")),
)


async def authorize_key_use(ctx: HandlerContext, role: str) -> None:
    """Raise PermissionDenied if a wildcard would give the caller a key that `role` certified, but not the role."""
    if role:
        await ctx.authorize(ISSUE, {"role": role})


async def authorize_issuer(ctx: HandlerContext, effect: Effect, index: Index, issuer_id: str) -> None:
    """Raise PermissionDenied if a policy rule forbids the operation under the issuer's ID, name or "default"."""
    references = (issuer_id, index.issuers[issuer_id].name, "default" if issuer_id == index.issuer else "")
    await _authorize(ctx, effect, "issuer", references)


async def authorize_key(ctx: HandlerContext, effect: Effect, index: Index, key_id: str) -> None:
    """Raise PermissionDenied if a policy rule forbids the operation under the key's ID, name or "default"."""
    await _authorize(ctx, effect, "key", (key_id, index.keys[key_id].name, "default" if key_id == index.key else ""))


async def _authorize(ctx: HandlerContext, effect: Effect, capture: str, references: Sequence[str]) -> None:
    parameters = {name: value for name, value in ctx.data.items() if value is not None and value != ""}
    for reference in references:
        if reference and reference != ctx.fields.get(capture):  # admission has checked the request's own path
            await ctx.authorize(effect, {capture: reference}, parameters=parameters)
