"""Roles, the configuration, and logins with tokens that others have signed (RFC 7519). Names and meanings are Vault's.

config         where keys come from (`key_source.Config`)
keys           those that were fetched (`key_source.Fetched`)
roles/<name>   a role (`claims.Role`)

Who is refused learns no more than that; `explain/<role>` says why, to those whose policies allow it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common import jwt_claims as claims
from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common.http_client import check_url, trust_of
from holdfast.auth.common.jwt_claims import ALGORITHMS, Role
from holdfast.auth.common.jwt_keys import Config
from holdfast.auth.common.rejections import Refused, check_network, login_path, logs_in
from holdfast.auth.common.roles import Roles
from holdfast.auth.common.settings import Settings
from holdfast.auth.jwt import browser, device
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    Login,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.proto.errors import InvalidArgument

_REFUSED = "the token is not signed by somebody who is trusted, has ended, or is not for this role"

_PEM_BYTES_MAX = 64 * 1024

_SAID = ":said"
"""Under which name a login's `claims.Said` is known, as JSON."""

CONFIG: Mapping[str, Field] = {
    "jwks_url": Text("Where the keys are (RFC 7517)."),
    "jwks_ca_pem": Text("Whom to trust in asking there.", bytes_max=_PEM_BYTES_MAX),
    "oidc_discovery_url": Text("Or the URL of a provider that says where its keys are."),
    "oidc_discovery_ca_pem": Text("Whom to trust in asking there.", bytes_max=_PEM_BYTES_MAX),
    "jwt_validation_pubkeys": Texts("Or the public keys themselves, in PEM."),
    "bound_issuer": Text("What tokens must have as iss."),
    "jwt_supported_algs": Texts("The algorithms that are allowed.", choices=ALGORITHMS),
    "default_role": Text("The role of logins that name none."),
    "oidc_client_id": Text("What the provider knows us by, for logins in a browser."),
    "oidc_client_secret": Text("The secret that goes with it.", secret=True),
    "namespace_in_state": Boolean("Taken for Vault's clients: it always is."),
}
ROLE: Mapping[str, Field] = {
    "role_type": Text("jwt: logins with a token; oidc: in a browser.", choices=("jwt", "oidc"), default=None),
    "callback_mode": Text(
        "client: the browser comes back to whoever began; device: somebody types a code on another device.",
        choices=("client", "device"),
        default=None,
    ),
    "allowed_redirect_uris": Texts("Where the provider may send browsers, for oidc.", default=None),
    "oidc_scopes": Texts("What the provider is asked for beside openid.", default=None),
    "user_claim": Text("The claim that says who it is.", default=None),
    "bound_audiences": Texts("Of aud, one of these.", default=None),
    "bound_subject": Text("What sub must be.", default=None),
    "bound_claims": Object("Claims, by name or JSON pointer, and what they may be.", count_max=64),
    "bound_claims_type": Text(
        "Whether a * in them stands for anything: glob.", choices=("string", "glob"), default=None
    ),
    "groups_claim": Text("The claim that lists groups.", default=None),
    "claim_mappings": Object("Claims that are kept with the token, and under which names.", values=Text("A name.")),
    "clock_skew_leeway": Duration("How far clocks may differ; a minute when 0."),
    "expiration_leeway": Duration("How long a token without exp is valid; 150 s when 0."),
    "not_before_leeway": Duration("How long before its end one without nbf begins; 150 s when 0."),
}
_LOGIN: Mapping[str, Field] = {
    "role": Text("The role."),
    "jwt": Text("The token.", bytes_max=_PEM_BYTES_MAX, required=True, secret=True),
}
_EXPLAIN = {"jwt": _LOGIN["jwt"]}


class JwtMethod:
    """See the module."""

    help = "Logins with tokens that others have signed (JWT)."

    kind = "auth"

    type = "jwt"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            _SETTINGS.spec(),
            *_ROLES.paths(),
            PathSpec(
                "explain/{role}",
                {
                    Operation.UPDATE: OperationSpec(
                        _explain, "Say why a token is refused.", _EXPLAIN, in_turn=False, asks_outside=True
                    )
                },
                "Says why a token is refused.",
                captures=_ROLES.captures,
                caseless=True,
            ),
            login_path(_REFUSED, _login, _LOGIN, "Logs in who has a token."),
            PathSpec(
                "oidc/auth_url",
                {
                    Operation.UPDATE: OperationSpec(
                        _begin, "Begin.", browser.BEGIN, in_turn=False, reads=True, asks_outside=True
                    )
                },
                "Where a browser is to go to log in.",
                unauthenticated=True,
            ),
            PathSpec(
                "oidc/callback",
                {
                    Operation.READ: OperationSpec(
                        logs_in(_REFUSED, _return),
                        "Log in.",
                        browser.RETURN,
                        in_turn=False,
                        writes=True,
                        asks_outside=True,
                    )
                },
                "Logs in who comes back from the provider.",
                unauthenticated=True,
            ),
            PathSpec(
                "oidc/poll",
                {
                    Operation.UPDATE: OperationSpec(
                        logs_in(_REFUSED, _poll),
                        "Log in, once that was done.",
                        device.POLL,
                        in_turn=False,
                        asks_outside=True,
                    )
                },
                "Logs in who has typed a code on another device.",
                unauthenticated=True,
            ),
        )

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """See RenewsLogins: by what the token of the login said, and the role as it is now."""
        config = await _config(view)

        def check(role: Role, known: Mapping[str, str]) -> None:
            if _SAID in known:
                claims.check_bound(_bound(role, config), json.loads(known[_SAID]), config.bound_issuer)

        return await _ROLES.login_now(metadata, view, check)


class OidcMethod(JwtMethod):
    """The same under the name that logins in a browser go by."""

    help = "Logins in a browser (OpenID Connect), and with tokens that others have signed."

    type = "oidc"


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    config = await _config(view)
    return await _recognised(ctx, view, config, _role_name(ctx.data["role"], config))


async def _begin(ctx: HandlerContext, view: StorageView) -> Response:
    config = await _config(view)
    name = _role_name(ctx.data["role"], config)
    role = await _ROLES.load(view, name)
    if role is not None and role.callback_mode == "device" and config.client_id:
        return Response(data=await device.begin(ctx, view, config, name, role))
    return Response(data={"auth_url": await browser.begin(ctx, view, config, name, role)})


async def _poll(ctx: HandlerContext, view: StorageView) -> Login:
    config = await _config(view)
    name, token = await device.polled(ctx, view, config)
    return await _returned(ctx, view, config, name, token, nonce=None)


async def _return(ctx: HandlerContext, view: StorageView) -> Login:
    config = await _config(view)
    state = browser.opened(ctx, config, browser.State)
    token = await browser.exchanged(ctx, view, config, state)
    return await _returned(ctx, view, config, state.role, token, nonce=state.nonce)


async def _returned(
    ctx: HandlerContext, view: StorageView, config: Config, name: str, token: str, *, nonce: str | None
) -> Login:
    """What a provider's token gives. nonce: what it must say of this login; None where it cannot."""
    role = await _ROLES.load(view, name)
    if role is None or role.role_type != "oidc":
        raise Refused("the role is gone")
    said = await _said(ctx, view, config, token)
    if str(said.get("iss", "")).rstrip("/") != config.discovery_url.rstrip("/"):
        raise Refused("iss is another provider")
    if nonce is not None and said.get("nonce") != nonce:
        raise Refused("nonce is another")
    return _login_of(ctx, role, name, config, said)


async def _explain(ctx: HandlerContext, view: StorageView) -> Response:
    try:
        login = await _recognised(ctx, view, await _config(view), _ROLES.named(ctx))
    except Refused as refused:
        return Response(data={"accepted": False, "reason": str(refused)})
    found = {"accepted": True, "reason": "", "user": login.alias, "groups": list(login.groups or ())}
    return Response(data={**found, "policies": list(login.policies)})


def _role_name(given: str, config: Config) -> str:
    if name := (given or config.default_role).lower():
        return name
    raise InvalidArgument("role is missing: name one, or have the configuration say default_role", field="role")


async def _recognised(ctx: HandlerContext, view: StorageView, config: Config, name: str) -> Login:
    """What the token of a request gives by a role. Raises Refused."""
    role = await _ROLES.load(view, name)
    if role is None:
        raise Refused("there is no such role")
    if role.role_type != "jwt":
        raise Refused("the role is for logins in a browser")
    return _login_of(ctx, role, name, config, await _said(ctx, view, config, ctx.data["jwt"].strip()))


async def _said(ctx: HandlerContext, view: StorageView, config: Config, token: str) -> Mapping[str, Any]:
    """What a token says that somebody trusted has signed. Raises Refused."""
    if not (config.public_keys or config.jwks_url or config.discovery_url):
        raise Refused("the method has no configuration: write to its path config")
    return await key_source.verified_claims(ctx, view, config, token)


def _bound(role: Role, config: Config) -> Role:
    """A role with what it takes where it does not say: the provider's tokens for this method."""
    if role.role_type != "oidc" or role.bound_audiences:
        return role
    return msgspec.structs.replace(role, bound_audiences=(config.client_id,))


def _login_of(ctx: HandlerContext, role: Role, name: str, config: Config, said: Mapping[str, Any]) -> Login:
    fitting = claims.check(_bound(role, config), said, config.bound_issuer, ctx.now)
    check_network(ctx, role.params)
    who, metadata = claims.user(role, said), {**claims.metadata(role, said), "role": name}
    login = role.params.login(who, display_name=who, metadata=metadata, known={_SAID: json.dumps(fitting)})
    return msgspec.structs.replace(login, groups=claims.groups(role, said))


def _shown(config: Config) -> dict[str, Any]:
    of_discovery = bool(config.discovery_url)
    return {
        "jwks_url": config.jwks_url, "oidc_discovery_url": config.discovery_url,
        "jwks_ca_pem": "" if of_discovery else config.ca_pem,
        "oidc_discovery_ca_pem": config.ca_pem if of_discovery else "",
        "jwt_validation_pubkeys": list(config.public_keys), "bound_issuer": config.bound_issuer,
        "jwt_supported_algs": list(config.algorithms), "default_role": config.default_role,
        "oidc_client_id": config.client_id, "namespace_in_state": True,  # which holds all that a login needs
    }  # fmt: skip


async def _made(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    data = ctx.data
    sources = [name for name in ("jwks_url", "oidc_discovery_url", "jwt_validation_pubkeys") if data[name]]
    if len(sources) != 1:
        raise InvalidArgument("give one of jwks_url, oidc_discovery_url and jwt_validation_pubkeys", field="jwks_url")
    for pem in data["jwt_validation_pubkeys"]:
        key_source.read_public_key(pem)
    config = Config(
        jwks_url=data["jwks_url"], discovery_url=data["oidc_discovery_url"],
        ca_pem=data["oidc_discovery_ca_pem"] if data["oidc_discovery_url"] else data["jwks_ca_pem"],
        public_keys=data["jwt_validation_pubkeys"], bound_issuer=data["bound_issuer"],
        algorithms=data["jwt_supported_algs"], default_role=data["default_role"].lower(),
        client_id=data["oidc_client_id"], client_secret=data["oidc_client_secret"], state_key=ctx.random_bytes(32),
    )  # fmt: skip
    if config.client_id and not config.discovery_url:
        raise InvalidArgument("oidc_client_id goes with oidc_discovery_url", field="oidc_discovery_url")
    view.delete("keys")
    if not config.public_keys:  # what cannot be asked now would refuse every login
        check_url(config.jwks_url or config.discovery_url, sources[0])
        trust_of(config.ca_pem, "oidc_discovery_ca_pem" if config.discovery_url else "jwks_ca_pem")
        keys = await ctx.compute(key_source.fetched_from, config.jwks_url, config.discovery_url, config.ca_pem)
        fetched = key_source.Fetched(keys=keys, at=int(ctx.now.timestamp()))
        view.put("keys", msgspec.msgpack.encode(fetched))
    return config


def _check(role: Role) -> Sequence[str]:
    if not role.user_claim:
        raise InvalidArgument(
            "user_claim is missing: name the claim that says who it is, such as sub", field="user_claim"
        )
    if role.role_type == "oidc":
        if not role.allowed_redirect_uris and role.callback_mode != "device":
            raise InvalidArgument(
                f"allowed_redirect_uris is missing: {browser.COMMAND_URI} for the command",
                field="allowed_redirect_uris",
            )
        return ()  # its tokens are made for this method alone
    if not (role.bound_audiences or role.bound_subject or role.bound_claims or role.params.token_bound_cidrs):
        raise InvalidArgument(
            "the role would take any token of this signer: give bound_audiences, bound_subject, bound_claims or "
            "token_bound_cidrs",
            field="bound_audiences",
        )
    return ()


_ROLES = Roles(Role, ROLE, _check)


_SETTINGS = Settings(Config, CONFIG, _made, _shown, help="Where keys come from.", default=Config(), asks_outside=True)
_config = _SETTINGS.load
