"""Browser logins: the OIDC authorization code flow with PKCE, or the implicit flow.

A pending login is carried in the `state` parameter, encrypted with a key of the mount. Abandoned logins therefore leave
nothing in storage, and any node can start or complete a login. The core records completed logins (`Login.single_use`).
"""

import base64
import hashlib
import json
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlencode

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common.http_client import LOOPBACK, fetch, fetch_json, split
from holdfast.auth.common.jwt_claims import Role
from holdfast.auth.common.jwt_keys import Config
from holdfast.auth.common.rejections import LoginRejected
from holdfast.common.unpadded_base64 import encode_unpadded
from holdfast.core.plugin import MALFORMED, Field, HandlerContext, Redacted, StorageView, Text
from holdfast.core.plugin.presentation import LOGIN_ROLE
from holdfast.proto.errors import InvalidArgument

VALID_S = 300
"""How long the user has to log in at the provider, in seconds."""

COMMAND_URI = "http://localhost:8250/oidc/callback"
"""The callback URL of the command-line client, as in Vault."""

_WHO = "the OIDC provider"
_BASIC = "client_secret_basic"
_POST = "client_secret_post"

_GRANT_ERRORS = ("invalid_grant", "authorization_pending", "slow_down", "access_denied", "expired_token")
"""The OAuth errors that concern a login, and not the client's credentials."""

type _Pairs = tuple[tuple[str, str], ...]

BEGIN: Mapping[str, Field] = {
    "role": Text("Name of the role to log in with. Defaults to default_role.", refers_to=LOGIN_ROLE),
    "redirect_uri": Text(
        "URL to which the provider redirects the browser. It must be in the role's allowed_redirect_uris.",
        bytes_max=2048,
    ),
    "client_nonce": Text("Optional random value that the client must send again to complete the login."),
}
RETURN: Mapping[str, Field] = {
    "state": Text("The state parameter from the provider's redirect.", required=True, bytes_max=8192),
    "code": Text("Authorization code from the provider's redirect.", bytes_max=8192, secret=True),
    "id_token": Text("ID token from the provider's form post.", bytes_max=key_source.PEM_BYTES_MAX, secret=True),
    "client_nonce": Text("The client_nonce that was sent to oidc/auth_url."),
}


class AnyState(msgspec.Struct, frozen=True):
    """The fields of every pending login. expires: in Unix seconds."""

    client_nonce: str
    expires: int


class State(AnyState, frozen=True):
    """A pending browser login."""

    role: str
    redirect_uri: str
    nonce: str
    verifier: str
    is_form_post: bool = False

    @property
    def provider_redirect_uri(self) -> str:
        """Where the provider sends the browser. The web UI cannot receive a form post, so the API does."""
        return self.redirect_uri.replace("/ui/vault/", "/v1/", 1) if self.is_form_post else self.redirect_uri


class Tokens(Redacted, frozen=True):
    """The tokens that a provider issued for a login."""

    id_token: str
    access_token: str = ""


async def begin(ctx: HandlerContext, view: StorageView, config: Config, name: str, role: Role | None) -> str:
    """Start a login and return the provider's authorization URL. Raises InvalidArgument."""
    if not (config.client_id and config.discovery_url):
        raise InvalidArgument("the auth method is not configured for OIDC logins: write oidc_client_id to its config")
    wanted = ctx.data["redirect_uri"]
    if role is None or not role.accepts_oidc or not allows_redirect(role, wanted):
        raise InvalidArgument(
            "the role does not exist, is not an OIDC role, or does not allow this redirect_uri", field="role"
        )
    discovery = await key_source.fetch_discovery_document(ctx, view, config)
    state = State(
        client_nonce=ctx.data["client_nonce"],
        expires=int(ctx.now.timestamp()) + VALID_S,
        role=name,
        redirect_uri=wanted,
        nonce=ctx.random_bytes(16).hex(),
        verifier=ctx.random_bytes(32).hex(),
        is_form_post=config.oidc_response_mode == "form_post",
    )
    challenge = encode_unpadded(hashlib.sha256(state.verifier.encode()).digest())
    parameters = {
        "response_type": "id_token" if is_implicit(config) else "code",
        **({"response_mode": "form_post"} if state.is_form_post else {}),
        "client_id": config.client_id,
        "redirect_uri": state.provider_redirect_uri,
        "nonce": state.nonce,
        **role_parameters(role),
        "state": sealed(ctx, config, state),
        **({} if is_implicit(config) else {"code_challenge": challenge, "code_challenge_method": "S256"}),
    }
    endpoint = discovery.get("authorization_endpoint")
    url = key_source.check_discovered_url(endpoint, "authorization_endpoint", config.discovery_url)
    return f"{url}{'&' if split(url, 'oidc_discovery_url').query else '?'}{urlencode(parameters)}"


def is_implicit(config: Config) -> bool:
    """Return whether the provider posts the ID token itself instead of an authorization code."""
    return config.oidc_response_types == ("id_token",)


def allows_redirect(role: Role, uri: str) -> bool:
    """Return whether a role allows a redirect URI. Raises InvalidArgument if the URI is malformed."""
    return any(_same(uri, allowed) for allowed in role.allowed_redirect_uris)


def role_parameters(role: Role) -> dict[str, str]:
    """Return the parameters of an authorization request that the role determines."""
    scope = " ".join(dict.fromkeys(("openid", *role.oidc_scopes)))
    return {"scope": scope} | ({"max_age": str(role.max_age)} if role.max_age else {})


def sealed(ctx: HandlerContext, config: Config, state: Any) -> str:
    """Encrypt a pending login into a `state` parameter."""
    nonce = ctx.random_bytes(12)
    ciphertext = AESGCM(config.state_key).encrypt(nonce, msgspec.msgpack.encode(state), type(state).__module__.encode())
    return base64.urlsafe_b64encode(nonce + ciphertext).decode()


def opened[T: AnyState](ctx: HandlerContext, config: Config, kind: type[T]) -> T:
    """Return the pending login of the request's `state`, if this client started it. Raises LoginRejected."""
    state = decrypt_state(ctx, config, kind)
    if state.client_nonce != ctx.data["client_nonce"]:
        raise LoginRejected("client_nonce does not match")
    return state


def decrypt_state[T: AnyState](ctx: HandlerContext, config: Config, kind: type[T]) -> T:
    """Return the pending login of the request's `state`, for any sender. Raises LoginRejected."""
    try:
        ciphertext = base64.urlsafe_b64decode(ctx.data["state"])
        plain = AESGCM(config.state_key).decrypt(ciphertext[:12], ciphertext[12:], kind.__module__.encode())
        state = msgspec.msgpack.decode(plain, type=kind)
    except (ValueError, InvalidTag, *MALFORMED):
        raise LoginRejected("state was not issued by this auth method") from None
    if state.expires < ctx.now.timestamp():
        raise LoginRejected("the login took too long: state has expired")
    return state


async def exchange_code(ctx: HandlerContext, view: StorageView, config: Config, state: State) -> Tokens:
    """Exchange the authorization code for an ID token. Raises LoginRejected or Unavailable."""
    body = {
        "grant_type": "authorization_code",
        "code": ctx.data["code"],
        "redirect_uri": state.provider_redirect_uri,
        "code_verifier": state.verifier,
        "client_id": config.client_id,
    }
    discovery = await key_source.fetch_discovery_document(ctx, view, config)
    url = key_source.check_discovered_url(discovery.get("token_endpoint"), "token_endpoint", config.discovery_url)
    return tokens_in(await post_as_client(ctx, view, config, url, tuple(body.items())), "the authorization code")


def tokens_in(response: Mapping[str, Any], grant: str) -> Tokens:
    """Return the tokens in the provider's response to a grant. Raises LoginRejected."""
    if not isinstance(response.get("id_token"), str):
        raise LoginRejected(f"the provider returned no ID token for {grant}")
    return Tokens(response["id_token"], str(response.get("access_token") or ""))


async def post_as_client(
    ctx: HandlerContext, view: StorageView, config: Config, url: str, form: _Pairs
) -> dict[str, Any]:
    """POST a form with the client's credentials, and return the response, even an OAuth error. Raises Unavailable."""
    discovery = await key_source.fetch_discovery_document(ctx, view, config)
    supported = discovery.get("token_endpoint_auth_methods_supported")
    prefers_post = isinstance(supported, list) and _POST in supported and _BASIC not in supported
    methods = (_POST, _BASIC) if prefers_post else (_BASIC, _POST)
    response: dict[str, Any] = await ctx.compute(_post_form, url, config, form, *methods)
    return response


def _post_form(url: str, config: Config, form: _Pairs, preferred: str, other: str) -> dict[str, Any]:
    """Try both authentication methods, because discovery does not tell which one this client is registered with."""
    if config.client_secret:
        body, headers = _authenticated(config, form, preferred)
        first = json_object(fetch(_WHO, url, config.ca_pem, body.encode(), headers, (400, 401, 403, 422), told=True))
        if first.keys() & {"id_token", "access_token", "device_code"} or first.get("error") in _GRANT_ERRORS:
            return first
    body, headers = _authenticated(config, form, other)
    return fetch_json(_WHO, url, config.ca_pem, body, headers, rejections=(400,), told=True)


def _authenticated(config: Config, form: _Pairs, method: str) -> tuple[str, _Pairs]:
    """Return a request's body and headers, with the client secret, if any, in one of them (RFC 6749, 2.3.1)."""
    headers = (("Accept", "application/json"), ("Content-Type", "application/x-www-form-urlencoded"))
    if not config.client_secret:
        return urlencode(form), headers
    if method == _POST:
        return urlencode((*form, ("client_secret", config.client_secret))), headers
    credentials = urlencode({config.client_id: config.client_secret}).replace("=", ":", 1)
    return urlencode(form), (*headers, ("Authorization", f"Basic {base64.b64encode(credentials.encode()).decode()}"))


def json_object(body: bytes | None) -> dict[str, Any]:
    """Return the JSON object in a response, or an empty one if it has none."""
    try:
        document = json.loads(body or b"")
    except ValueError, RecursionError:
        return {}
    return document if isinstance(document, dict) else {}


def _same(wanted: str, allowed: str) -> bool:
    """Return whether a redirect URI matches an allowed one. On loopback any port matches (RFC 8252), because the
    client's default port may be in use.
    """
    if wanted == allowed:
        return True
    requested, other = split(wanted, "redirect_uri"), split(allowed, "allowed_redirect_uris")
    if other.scheme != "http" or other.hostname not in LOOPBACK:
        return False
    host = f"[{other.hostname}]" if ":" in other.hostname else other.hostname
    port = requested.netloc.rpartition(":")[
        2
    ]  # the rest is compared literally, because browsers parse URLs differently
    return port.isdecimal() and other._replace(netloc=f"{host}:{port}").geturl() == wanted
