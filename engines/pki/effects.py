"""The effects of a PKI mount that several routes have: signing, and generating CA keys."""

from __future__ import annotations

from holdfast.core.plugin.effects import Check, Effect, Via


def _vault_routes(*patterns: str) -> tuple[Via, ...]:
    """Describe routes that Vault offers besides the canonical route."""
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
    ),
)
RENEW = Effect("certificate.create_version", "update managed/certificates/{name}")
PURGE = Effect("certificate.purge", "delete managed/deleted/{name}")

EFFECTS = (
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
        "issuer.generate_root",
        "update root/generate/{kind}",
        _vault_routes("root/rotate/{kind}", "issuers/generate/root/{kind}"),
    ),
    Effect(
        "issuer.generate_intermediate",
        "update intermediate/generate/{kind}",
        _vault_routes("issuers/generate/intermediate/{kind}"),
    ),
)
