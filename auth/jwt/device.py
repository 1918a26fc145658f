"""Logins without a browser: somebody types a code on another device, and whoever waits here asks until then (RFC 8628).
As in `browser.py`, what belongs to a login travels with it, sealed.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common.http_client import check_url
from holdfast.auth.common.jwt_claims import Role
from holdfast.auth.common.jwt_keys import Config
from holdfast.auth.common.rejections import Refused
from holdfast.auth.jwt import browser
from holdfast.core.plugin import Field, HandlerContext, StorageView, Text
from holdfast.proto.errors import FailedPrecondition, Unavailable

POLL: Mapping[str, Field] = {
    "state": Text("As at the beginning.", required=True, bytes_max=8192),
    "client_nonce": Text("As at the beginning."),
}
_GRANT = "urn:ietf:params:oauth:grant-type:device_code"
_INTERVAL_S = 5


class State(browser.AnyState, frozen=True):
    """A login on another device. code: what the provider knows it by."""

    role: str
    code: str


async def begin(ctx: HandlerContext, view: StorageView, config: Config, name: str, role: Role) -> dict[str, Any]:
    """Where somebody is to log in, with which code, and how often to ask whether they have. Raises Unavailable."""
    place = await _endpoint(ctx, view, config, "device_authorization_endpoint")
    body = (("client_id", config.client_id), ("scope", browser.scopes(role)))
    found = await ctx.compute(browser.posted, place, config, body)
    try:
        ends = int(ctx.now.timestamp()) + int(found["expires_in"])
        state = State(client_nonce=ctx.data["client_nonce"], expires=ends, role=name, code=str(found["device_code"]))
        shown = str(found.get("verification_uri_complete") or found["verification_uri"]), str(found["user_code"])
        every_s = int(found.get("interval", _INTERVAL_S))
    except (KeyError, TypeError, ValueError):
        raise Unavailable("the provider gives no code to log in with: see that it lets this client do so") from None
    url = check_url(shown[0], "oidc_discovery_url")
    sealed = browser.sealed(ctx, config, state)
    return {"auth_url": url, "user_code": shown[1], "poll_interval": str(every_s), "state": sealed}


async def polled(ctx: HandlerContext, view: StorageView, config: Config) -> tuple[str, str]:
    """The role of a login, and the token that the provider gives for it. Raises FailedPrecondition while nobody has
    logged in, Refused and Unavailable."""
    state = browser.opened(ctx, config, State)
    place = await _endpoint(ctx, view, config, "token_endpoint")
    body = (("grant_type", _GRANT), ("device_code", state.code), ("client_id", config.client_id))
    found = await ctx.compute(browser.posted, place, config, body)
    problem = found.get("error")
    if problem in ("authorization_pending", "slow_down"):
        raise FailedPrecondition(f"{problem}: nobody has logged in yet; ask again in a few seconds")
    if not isinstance(found.get("id_token"), str):
        raise Refused("the provider refused the login, or its code has ended")
    return state.role, found["id_token"]


async def _endpoint(ctx: HandlerContext, view: StorageView, config: Config, name: str) -> str:
    place = str((await key_source.described(ctx, view, config)).get(name, ""))
    if not place:
        raise Unavailable(f"the provider has no {name}: it does not log people in on other devices")
    return check_url(place, "oidc_discovery_url")
