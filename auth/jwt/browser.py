"""Logins in a browser: OpenID Connect's authorization code with PKCE.

What belongs to a login that has begun travels with it, in `state`, sealed by a key of the mount. So nothing is stored
for those who never come back, and every node can begin one and end one.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping
from typing import Any, TypeVar
from urllib.parse import urlencode

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common.http_client import LOOPBACK, ask, check_url, split
from holdfast.auth.common.jwt_claims import Role
from holdfast.auth.common.jwt_keys import Config
from holdfast.auth.common.rejections import Refused
from holdfast.core.plugin import MALFORMED, Field, HandlerContext, StorageView, Text
from holdfast.proto.errors import InvalidArgument

VALID_S = 300
"""How long somebody may take to log in at the provider, in seconds."""

COMMAND_URI = "http://localhost:8250/oidc/callback"
"""Where the command waits for the browser, as Vault's."""

BEGIN: Mapping[str, Field] = {
    "role": Text("The role."),
    "redirect_uri": Text("Where the provider is to send the browser.", bytes_max=2048),
    "client_nonce": Text("Drawn by whoever begins, who shows it again at the end."),
}
RETURN: Mapping[str, Field] = {
    "state": Text("As the provider gives it back.", required=True, bytes_max=8192),
    "code": Text("What the provider gives for the login.", required=True, bytes_max=8192, secret=True),
    "client_nonce": Text("As at the beginning."),
}


class AnyState(msgspec.Struct, frozen=True):
    """What every login that has begun has. expires: a Unix time."""

    client_nonce: str
    expires: int


T = TypeVar("T", bound=AnyState)


class State(AnyState, frozen=True):
    """A login in a browser."""

    role: str
    redirect_uri: str
    nonce: str
    verifier: str


async def begin(ctx: HandlerContext, view: StorageView, config: Config, name: str, role: Role | None) -> str:
    """Where the browser is to go. Raises InvalidArgument."""
    if not (config.client_id and config.discovery_url):
        raise InvalidArgument("the method has no provider for logins in a browser: write oidc_client_id to its config")
    wanted = ctx.data["redirect_uri"]
    if role is None or role.role_type != "oidc" or not any(_same(wanted, one) for one in role.allowed_redirect_uris):
        raise InvalidArgument("this role takes no logins in a browser, or not from this redirect_uri", field="role")
    found = await key_source.described(ctx, view, config)
    state = State(
        client_nonce=ctx.data["client_nonce"], expires=int(ctx.now.timestamp()) + VALID_S, role=name,
        redirect_uri=wanted, nonce=ctx.random_bytes(16).hex(), verifier=ctx.random_bytes(32).hex(),
    )  # fmt: skip
    challenge = base64.urlsafe_b64encode(hashlib.sha256(state.verifier.encode()).digest()).rstrip(b"=")
    asked = {
        "response_type": "code", "client_id": config.client_id, "redirect_uri": wanted, "nonce": state.nonce,
        "scope": scopes(role), "state": sealed(ctx, config, state),
        "code_challenge": challenge.decode(), "code_challenge_method": "S256",
    }  # fmt: skip
    place = check_url(str(found.get("authorization_endpoint", "")), "oidc_discovery_url")
    return f"{place}{'&' if split(place, 'oidc_discovery_url').query else '?'}{urlencode(asked)}"


def scopes(role: Role) -> str:
    """What the provider is asked for."""
    return " ".join(dict.fromkeys(("openid", *role.oidc_scopes)))


def sealed(ctx: HandlerContext, config: Config, state: Any) -> str:
    """What travels with a login."""
    nonce = ctx.random_bytes(12)
    shut = AESGCM(config.state_key).encrypt(nonce, msgspec.msgpack.encode(state), type(state).__module__.encode())
    return base64.urlsafe_b64encode(nonce + shut).decode()


def opened(ctx: HandlerContext, config: Config, kind: type[T]) -> T:
    """The login that a request goes on with. Raises Refused."""
    try:
        shut = base64.urlsafe_b64decode(ctx.data["state"])
        plain = AESGCM(config.state_key).decrypt(shut[:12], shut[12:], kind.__module__.encode())
        state = msgspec.msgpack.decode(plain, type=kind)
    except (ValueError, InvalidTag, *MALFORMED):
        raise Refused("state is none of this method's") from None
    if state.expires < ctx.now.timestamp():
        raise Refused("it took too long")
    if state.client_nonce != ctx.data["client_nonce"]:
        raise Refused("client_nonce is another")
    return state


async def exchanged(ctx: HandlerContext, view: StorageView, config: Config, state: State) -> str:
    """The token that the provider gives for the code. Raises Refused, and Unavailable."""
    body = {
        "grant_type": "authorization_code", "code": ctx.data["code"], "redirect_uri": state.redirect_uri,
        "code_verifier": state.verifier, "client_id": config.client_id,
    }  # fmt: skip
    place = str((await key_source.described(ctx, view, config)).get("token_endpoint", ""))
    check_url(place, "oidc_discovery_url")
    found = (await ctx.compute(posted, place, config, tuple(body.items()))).get("id_token")
    if not isinstance(found, str):
        raise Refused("the provider gives no token for the code")
    return found


def posted(place: str, config: Config, body: tuple[tuple[str, str], ...]) -> dict[str, Any]:
    """What the provider answers to a form, a refusal too. Blocks. Raises Unavailable."""
    headers = [("Content-Type", "application/x-www-form-urlencoded")]
    if config.client_secret:
        shown = urlencode({config.client_id: config.client_secret}).replace("=", ":", 1)
        headers.append(("Authorization", f"Basic {base64.b64encode(shown.encode()).decode()}"))
    return ask("the provider", place, config.ca_pem, urlencode(body), headers, refusals=(400,), told=True)


def _same(wanted: str, allowed: str) -> bool:
    """Whether a browser may be sent there. On this machine any port will do (RFC 8252): the command may find its own
    taken."""
    if wanted == allowed:
        return True
    one, other = split(wanted, "redirect_uri"), split(allowed, "allowed_redirect_uris")
    if other.scheme != "http" or other.hostname not in LOOPBACK:
        return False
    host = f"[{other.hostname}]" if ":" in other.hostname else other.hostname
    port = one.netloc.rpartition(":")[2]  # all else is compared as it is written, for browsers read it in other ways
    return port.isdecimal() and other._replace(netloc=f"{host}:{port}").geturl() == wanted
