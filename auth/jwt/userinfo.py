"""Completes an ID token's claims from the provider's UserInfo endpoint (OIDC Core 1.0, 5.3).

userinfo-adds-groups   not empty once UserInfo has listed a group that an ID token's own list lacked
"""

from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common import observations
from holdfast.auth.common.http_client import fetch
from holdfast.auth.common.jwt_claims import Role, claim
from holdfast.auth.common.jwt_keys import Config
from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.jwt.browser import json_object
from holdfast.core.outbound.caller import in_lane
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Rejected, Unreachable

_WITHOUT_USERINFO = Fallback("config", "OIDC logins use the ID token's claims without those of UserInfo")

_ADDS_GROUPS = "userinfo-adds-groups"

_TOKEN_CLAIMS = frozenset(("iss", "sub", "aud", "azp", "exp", "nbf", "iat", "auth_time", "nonce"))
"""The claims that make an ID token valid, which UserInfo cannot supply."""


async def merge_claims(
    ctx: HandlerContext, view: StorageView, config: Config, role: Role, id_claims: Mapping[str, Any], access_token: str
) -> Mapping[str, Any]:
    """Return a verified ID token's claims with those of UserInfo, which is asked only if the role could use them.

    As in Vault, even a rejected request is only reported, because some providers issue access tokens for another API.
    The ID token has authenticated the user, and the role still rejects a login that lacks a claim that it requires.
    But a group's policies may deny access, so LoginRejected is raised if this provider's ID tokens have omitted groups.
    """
    replaces_claims = ctx.vault_mode
    used = {role.user_claim, role.groups_claim, *role.bound_claims, *role.claim_mappings} - {"", *_TOKEN_CLAIMS}
    if not access_token or not any(replaces_claims or claim(id_claims, name) is None for name in used):
        return id_claims
    try:
        user_claims = await _fetch_claims(ctx, view, config, id_claims, access_token)
    except (LoginRejected, Unreachable, Rejected, InvalidArgument, FailedPrecondition) as error:
        cause = str(error) if isinstance(error, LoginRejected) else error.message
        if replaces_claims and role.groups_claim and await observations.get(view, _ADDS_GROUPS, source="config"):
            raise LoginRejected(
                f"only UserInfo lists all groups, and it has failed ({cause}). If the provider's ID tokens now list"
                " them all, write the method's config again"
            ) from None
        _WITHOUT_USERINFO.report_use(cause)
        return id_claims
    _WITHOUT_USERINFO.report_end()
    additions = {
        name: value
        for name, value in user_claims.items()
        if name not in _TOKEN_CLAIMS and (replaces_claims or id_claims.get(name) is None)
    }
    merged = {**id_claims, **additions}
    if role.groups_claim and _adds_groups(claim(id_claims, role.groups_claim), claim(merged, role.groups_claim)):
        await observations.put(view, _ADDS_GROUPS, b"1", source="config")
    return merged


async def forget_provider(view: StorageView) -> None:
    """Discard what logins have learned about UserInfo, because the provider may have changed."""
    if await observations.get(view, _ADDS_GROUPS, source="config"):
        await observations.put(view, _ADDS_GROUPS, b"", source="config")


def _adds_groups(in_token: object, merged: object) -> bool:
    """Return whether an ID token has the groups claim, but not all of its merged values. One group may be a string."""
    if in_token is None or merged is None or in_token == merged:
        return False
    before, after = (names if isinstance(names, list) else [names] for names in (in_token, merged))
    return not set(map(str, after)) <= set(map(str, before))


def without_unusable_mappings(role: Role, id_claims: Mapping[str, Any], merged: Mapping[str, Any]) -> Role:
    """Return a role without the mappings of UserInfo's lists and objects, which would reject a valid ID token."""
    mappings = {
        name: key
        for name, key in role.claim_mappings.items()
        if not isinstance(claim(merged, name), list | dict) or claim(id_claims, name) is not None
    }
    return msgspec.structs.replace(role, claim_mappings=mappings)


async def _fetch_claims(
    ctx: HandlerContext, view: StorageView, config: Config, id_claims: Mapping[str, Any], access_token: str
) -> Mapping[str, Any]:
    url = (await key_source.fetch_discovery_document(ctx, view, config)).get("userinfo_endpoint")
    if not url:
        return {}
    url = key_source.check_discovered_url(url, "userinfo_endpoint", config.discovery_url)
    if not (access_token.isascii() and access_token.isprintable()):
        raise LoginRejected("the access token is malformed")
    with in_lane("userinfo"):  # it may hang while the token endpoint on its host responds
        body = await ctx.compute(_request, url, config.ca_pem, access_token)
    user_claims: Mapping[str, Any] = json_object(body)
    if not user_claims and body.count(b".") == 2:  # a signed response
        user_claims = await key_source.verified_claims(ctx, view, config, body.decode(errors="replace").strip())
    if not user_claims.get("sub") or user_claims["sub"] != id_claims.get("sub"):
        raise LoginRejected("the response does not have the ID token's sub claim")
    if user_claims.get("iss") and user_claims["iss"] != id_claims["iss"]:
        raise LoginRejected("the response names another issuer")
    return user_claims


def _request(url: str, ca_pem: str, access_token: str) -> bytes:
    headers = [("Authorization", f"Bearer {access_token}")]
    return fetch("the UserInfo endpoint", url, ca_pem, headers=headers, redirects=1) or b""
