"""The OAuth device flow (RFC 8628): the user enters a code on another device while the client polls.

As in `browser.py`, the pending login is carried in the encrypted `state` parameter.
"""

from collections.abc import Mapping
from typing import Any

from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common.jwt_claims import Role
from holdfast.auth.common.jwt_keys import Config
from holdfast.auth.jwt import browser
from holdfast.core.plugin import Field, HandlerContext, StorageView, Text
from holdfast.proto.errors import FailedPrecondition, Rejected

POLL: Mapping[str, Field] = {
    "state": Text("The state value that oidc/auth_url returned for this login.", required=True, bytes_max=8192),
    "client_nonce": Text("The client_nonce that was sent to oidc/auth_url."),
}
_GRANT = "urn:ietf:params:oauth:grant-type:device_code"
_INTERVAL_S = 5


class State(browser.AnyState, frozen=True):
    """A pending device login. code: the provider's device code."""

    role: str
    code: str


async def begin(ctx: HandlerContext, view: StorageView, config: Config, name: str, role: Role) -> dict[str, Any]:
    """Start a login and return the verification URL, user code, poll interval and state. Raises Unavailable."""
    place = await _endpoint(ctx, view, config, "device_authorization_endpoint")
    body = (("client_id", config.client_id), *browser.role_parameters(role).items())
    response = await browser.post_as_client(ctx, view, config, place, body)
    try:
        expires_at = int(ctx.now.timestamp()) + int(response["expires_in"])
        state = State(
            client_nonce=ctx.data["client_nonce"], expires=expires_at, role=name, code=str(response["device_code"])
        )
        presented = (
            str(response.get("verification_uri_complete") or response["verification_uri"]),
            str(response["user_code"]),
        )
        every_s = int(response.get("interval", _INTERVAL_S))
    except KeyError, TypeError, ValueError:
        raise Rejected(
            "the provider returned no device code: check that it allows the device flow for this client"
        ) from None
    url = key_source.check_discovered_url(presented[0], "verification_uri", config.discovery_url)
    sealed = browser.sealed(ctx, config, state)
    return {"auth_url": url, "user_code": presented[1], "poll_interval": str(every_s), "state": sealed}


async def poll_for_token(ctx: HandlerContext, view: StorageView, config: Config) -> tuple[State, browser.Tokens]:
    """Poll the provider and return the pending login and the tokens.

    Raises FailedPrecondition while authorization is pending, LoginRejected or Unavailable.
    """
    state = browser.opened(ctx, config, State)
    url = await _endpoint(ctx, view, config, "token_endpoint")
    body = (("grant_type", _GRANT), ("device_code", state.code), ("client_id", config.client_id))
    response = await browser.post_as_client(ctx, view, config, url, body)
    problem = response.get("error")
    if problem in ("authorization_pending", "slow_down"):
        raise FailedPrecondition(f"{problem}: the user has not logged in yet; retry in a few seconds")
    return state, browser.tokens_in(response, "the device code: it denied the login, or the code has expired")


async def _endpoint(ctx: HandlerContext, view: StorageView, config: Config, name: str) -> str:
    url = str((await key_source.fetch_discovery_document(ctx, view, config)).get(name, ""))
    if not url:
        raise Rejected(f"the provider has no {name}, so it does not support the device flow")
    return key_source.check_discovered_url(url, name, config.discovery_url)
