"""The configuration, roles and logins of the `jwt` and `oidc` auth methods (RFC 7519). The API is Vault's.

config         the key source (`key_source.Config`)
keys           the fetched JWKS (`key_source.Fetched`)
roles/<name>   a role (`claims.Role`)

A rejected client gets a generic error. `explain/<role>` gives the reason to callers whose policies allow it.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common import jwt_claims as claims
from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common.http_client import check_http_url, trust_of
from holdfast.auth.common.jwt_claims import ALGORITHMS, Role
from holdfast.auth.common.jwt_keys import Config
from holdfast.auth.common.records import RecordWithWarnings
from holdfast.auth.common.rejections import LoginRejected, check_network, login_handler, login_path
from holdfast.auth.common.roles import Roles
from holdfast.auth.common.settings import Settings
from holdfast.auth.jwt import browser, device
from holdfast.common.insecure import url_risks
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
    SingleUse,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.diagnostics import Finding
from holdfast.proto.errors import InvalidArgument

_REFUSED = "the JWT is expired, is not signed by a trusted issuer, or does not match the role"

_PEM_BYTES_MAX = 64 * 1024

_OIDC_LOGIN = "oidc_login"
"""Marks a token as issued by an interactive login at the OIDC provider, not by a login with a JWT."""

_SAID = ":said"
"""The key under which a login stores the JWT claims that matched its role, as JSON, for checks at token renewal."""

_CASE_INSENSITIVE_CLAIMS = ("email", "mail", "preferred_username", "unique_name", "upn", "username")
"""User claims that providers compare case-insensitively. Others, such as sub, are opaque and case-sensitive."""

CONFIG: Mapping[str, Field] = {
    "jwks_url": Text("URL of the issuer's JWKS (RFC 7517). Set exactly one key source."),
    "jwks_ca_pem": Text(
        "PEM-encoded CA certificates that verify the issuer's HTTPS server. Defaults to the system's CAs.",
        bytes_max=_PEM_BYTES_MAX,
    ),
    "oidc_discovery_url": Text(
        "Issuer URL for OIDC discovery, without /.well-known/openid-configuration. Set exactly one key source."
    ),
    "oidc_discovery_ca_pem": Text(
        "PEM-encoded CA certificates that verify the issuer's HTTPS server. Defaults to the system's CAs.",
        bytes_max=_PEM_BYTES_MAX,
    ),
    "jwt_validation_pubkeys": Texts("PEM-encoded public keys that verify JWTs. Set exactly one key source."),
    "bound_issuer": Text("Required value of the iss claim."),
    "jwt_supported_algs": Texts("Allowed signing algorithms.", choices=ALGORITHMS),
    "default_role": Text("Role to use if a login names none."),
    "oidc_client_id": Text("OAuth client ID for OIDC logins."),
    "oidc_client_secret": Text("OAuth client secret for OIDC logins.", secret=True),
    "namespace_in_state": Boolean("Accepted for compatibility with Vault and ignored: it is always true."),
}
ROLE: Mapping[str, Field] = {
    "role_type": Text(
        "Type of login: jwt (the client presents a JWT) or oidc (the user logs in at the provider). Without it, a"
        " role accepts JWTs, and also OIDC logins if it has allowed_redirect_uris.",
        choices=("jwt", "oidc"),
        default=None,
    ),
    "callback_mode": Text(
        "OIDC flow: client (the browser is redirected to the client) or device (the user enters a code on"
        " another device).",
        choices=("client", "device"),
        default=None,
    ),
    "allowed_redirect_uris": Texts("Allowed values of redirect_uri in OIDC logins.", default=None),
    "oidc_scopes": Texts("OIDC scopes to request in addition to openid.", default=None),
    "user_claim": Text("Claim that identifies the user and becomes the entity alias.", default=None),
    "user_claim_json_pointer": Boolean(
        "Accepted for compatibility with Vault: a user_claim that begins with / is always a JSON pointer."
    ),
    "max_age": Duration("For OIDC logins: the maximum time since the user last authenticated at the provider."),
    "bound_audiences": Texts("Accepted audiences. The aud claim must contain at least one of them.", default=None),
    "bound_subject": Text("Required value of the sub claim.", default=None),
    "bound_claims": Object(
        "Required claims: a map from claim name or JSON pointer to the accepted values.", count_max=64
    ),
    "bound_claims_type": Text(
        "How bound_claims values are matched: string (exactly) or glob (* matches any characters).",
        choices=("string", "glob"),
        default=None,
    ),
    "groups_claim": Text("Claim that lists the user's groups, which become group aliases.", default=None),
    "claim_mappings": Object(
        "Claims to copy into token metadata: a map from claim name or JSON pointer to metadata key.",
        values=Text("Metadata key that receives the claim's value."),
    ),
    "clock_skew_leeway": Duration("Allowed clock skew. 0 means 60 seconds."),
    "expiration_leeway": Duration("Validity of a JWT that has no exp claim. 0 means 150 seconds."),
    "not_before_leeway": Duration(
        "How long before its expiration a JWT without nbf and iat becomes valid. 0 means 150 seconds."
    ),
}
_LOGIN: Mapping[str, Field] = {
    "role": Text("Name of the role to log in with. Defaults to default_role."),
    "jwt": Text("Signed JWT.", bytes_max=_PEM_BYTES_MAX, required=True, secret=True),
}
_EXPLAIN = {"jwt": _LOGIN["jwt"]}


class JwtMethod:
    """The `jwt` auth method."""

    help = "Authenticate with a JWT from a trusted issuer."

    kind = "auth"

    type = "jwt"
    sole_routes = ("config", "explain/{role}", "role", "role/{role}")

    def paths(self) -> Sequence[PathSpec]:
        return (
            _SETTINGS.spec(),
            PathSpec(
                "import/config",
                {Operation.UPDATE: OperationSpec(_import_config, "Import the configuration.", CONFIG, imports=True)},
                "Import the configuration without contacting the issuer. The first login fetches the keys.",
            ),
            *_ROLES.paths(),
            PathSpec(
                "explain/{role}",
                {
                    Operation.UPDATE: OperationSpec(
                        _explain,
                        "Check a JWT against the role, and return the reason if it is rejected.",
                        _EXPLAIN,
                        in_turn=False,
                        asks_outside=True,
                    )
                },
                "Explain why a role rejects a JWT.",
                captures=_ROLES.captures,
                caseless=True,
            ),
            login_path(_REFUSED, _login, _LOGIN, "Log in with a JWT."),
            PathSpec(
                "oidc/auth_url",
                {
                    Operation.UPDATE: OperationSpec(
                        _begin, "Start an OIDC login.", browser.BEGIN, in_turn=False, reads=True, asks_outside=True
                    )
                },
                "Get the provider's authorization URL for an OIDC login.",
                unauthenticated=True,
            ),
            PathSpec(
                "oidc/callback",
                {
                    Operation.READ: OperationSpec(
                        login_handler(_REFUSED, _return),
                        "Log in and receive a token.",
                        browser.RETURN,
                        in_turn=False,
                        writes=True,
                        asks_outside=True,
                    ),
                    Operation.UPDATE: OperationSpec(
                        login_handler(_REFUSED, _return),
                        "Log in and receive a token, with the parameters in the request body.",
                        browser.RETURN,
                        in_turn=False,
                        asks_outside=True,
                    ),
                },
                "Complete an OIDC login with the provider's authorization code.",
                unauthenticated=True,
            ),
            PathSpec(
                "oidc/poll",
                {
                    Operation.UPDATE: OperationSpec(
                        login_handler(_REFUSED, _poll),
                        "Receive a token if the user has completed the device login.",
                        device.POLL,
                        in_turn=False,
                        asks_outside=True,
                    )
                },
                "Poll for the completion of an OIDC device login.",
                unauthenticated=True,
            ),
        )

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report insecure settings, and stored roles that would now fail validation or cause a warning."""
        for finding in await _SETTINGS.diagnose(view):
            yield finding
        async for finding in _ROLES.diagnose(view):
            yield finding

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login for token renewal: check its recorded claims against the current role."""
        config = await _config(view)

        def check(role: Role, known: Mapping[str, str]) -> None:
            if _SAID in known:
                recorded = json.loads(known[_SAID])
                if role.role_type == "oidc" or (role.accepts_oidc and _OIDC_LOGIN in known):
                    role = _with_default_audience(role, config)
                    _check_issuer(config, "".join(recorded["iss"]))
                claims.check_bound(role, recorded, config.bound_issuer)

        return await _ROLES.login_now(metadata, view, check)


class OidcMethod(JwtMethod):
    """The JWT auth method under the type name `oidc`."""

    help = "Authenticate through an OpenID Connect provider, or with a JWT from a trusted issuer."

    type = "oidc"


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    config = await _config(view)
    return await _authenticate(ctx, view, config, _role_name(ctx.data["role"], config))


async def _begin(ctx: HandlerContext, view: StorageView) -> Response:
    config = await _config(view)
    name = _role_name(ctx.data["role"], config)
    role = await _ROLES.load(view, name)
    if role is not None and role.callback_mode == "device" and config.client_id:
        return Response(data=await device.begin(ctx, view, config, name, role))
    return Response(data={"auth_url": await browser.begin(ctx, view, config, name, role)})


async def _poll(ctx: HandlerContext, view: StorageView) -> Login:
    config = await _config(view)
    return await _complete(ctx, view, config, *await device.poll_for_token(ctx, view, config))


async def _return(ctx: HandlerContext, view: StorageView) -> Login:
    config = await _config(view)
    state = browser.opened(ctx, config, browser.State)
    return await _complete(ctx, view, config, state, await browser.exchange_code(ctx, view, config, state))


async def _complete(
    ctx: HandlerContext, view: StorageView, config: Config, state: browser.State | device.State, token: str
) -> Login:
    """Validate the ID token of a pending login (OIDC Core 1.0, 3.1.3.7) against the current role."""
    role = await _ROLES.load(view, state.role)
    if role is None or not role.accepts_oidc:
        raise LoginRejected("the OIDC role no longer exists")
    if isinstance(state, browser.State) and not browser.allows_redirect(role, state.redirect_uri):
        raise LoginRejected("the role no longer allows the redirect_uri of this login")
    if isinstance(state, device.State) and role.callback_mode != "device":
        raise LoginRejected("the role no longer allows the device flow")
    id_claims = await _verify_claims(ctx, view, config, token)
    _check_issuer(config, str(id_claims.get("iss", "")))
    audiences = id_claims.get("aud")
    if config.client_id not in (audiences if isinstance(audiences, list) else [audiences]):
        raise LoginRejected("the aud claim does not contain oidc_client_id")
    if id_claims.get("azp", config.client_id) != config.client_id:
        raise LoginRejected("the azp claim names another client")
    if isinstance(state, browser.State) and id_claims.get("nonce") != state.nonce:
        raise LoginRejected("the nonce claim does not match")
    proof = SingleUse(state.verifier if isinstance(state, browser.State) else state.code, state.expires)
    return msgspec.structs.replace(_login_of(ctx, role, state.role, config, id_claims, is_oidc=True), single_use=proof)


def _check_issuer(config: Config, issuer: str) -> None:
    if issuer.rstrip("/") != config.discovery_url.rstrip("/"):
        raise LoginRejected("the iss claim does not match oidc_discovery_url")


async def _explain(ctx: HandlerContext, view: StorageView) -> Response:
    try:
        login = await _authenticate(ctx, view, await _config(view), _ROLES.named(ctx))
    except LoginRejected as refused:
        return Response(data={"accepted": False, "reason": str(refused)})
    explanation = {"accepted": True, "reason": "", "user": login.alias, "groups": list(login.groups or ())}
    return Response(data={**explanation, "policies": list(login.policies)})


def _role_name(value: str, config: Config) -> str:
    if name := (value or config.default_role).lower():
        return name
    raise InvalidArgument("role is missing: name a role, or set default_role in the configuration", field="role")


async def _authenticate(ctx: HandlerContext, view: StorageView, config: Config, name: str) -> Login:
    """Authenticate the request's JWT against a role. Raises LoginRejected."""
    role = await _ROLES.load(view, name)
    if role is None:
        raise LoginRejected("the role does not exist")
    if role.role_type != "jwt":
        raise LoginRejected("the role has role_type oidc, so it does not accept a JWT directly")
    return _login_of(ctx, role, name, config, await _verify_claims(ctx, view, config, ctx.data["jwt"].strip()))


async def _verify_claims(ctx: HandlerContext, view: StorageView, config: Config, token: str) -> Mapping[str, Any]:
    """Verify a JWT's signature and return its claims. Raises LoginRejected."""
    if not (config.public_keys or config.jwks_url or config.discovery_url):
        raise LoginRejected("the auth method is not configured: write to its path config")
    return await key_source.verified_claims(ctx, view, config, token)


def _with_default_audience(role: Role, config: Config) -> Role:
    """Return the role with its default audience: the client ID, for an OIDC login without bound_audiences."""
    if role.bound_audiences:
        return role
    return msgspec.structs.replace(role, bound_audiences=(config.client_id,))


def _login_of(
    ctx: HandlerContext, role: Role, name: str, config: Config, said: Mapping[str, Any], *, is_oidc: bool = False
) -> Login:
    fitting = claims.check(
        _with_default_audience(role, config) if is_oidc else role, said, config.bound_issuer, ctx.now
    )
    check_network(ctx, role.params)
    who, metadata = claims.user(role, said), {**claims.metadata(role, said), "role": name}
    known = {_SAID: json.dumps(fitting), **({_OIDC_LOGIN: "true"} if is_oidc else {})}
    login = role.params.login(who, display_name=who, metadata=metadata, known=known)
    case_insensitive = role.user_claim.removeprefix("/") in _CASE_INSENSITIVE_CLAIMS
    if role.groups_claim and claims.claim(said, role.groups_claim) is None:  # a group's policies may deny access
        raise LoginRejected("the claim in groups_claim is missing")
    return msgspec.structs.replace(login, groups=claims.groups(role, said), case_insensitive=case_insensitive)


def _config_response(config: Config) -> dict[str, Any]:
    of_discovery = bool(config.discovery_url)
    return {
        "jwks_url": config.jwks_url,
        "oidc_discovery_url": config.discovery_url,
        "jwks_ca_pem": "" if of_discovery else config.ca_pem,
        "oidc_discovery_ca_pem": config.ca_pem if of_discovery else "",
        "jwt_validation_pubkeys": list(config.public_keys),
        "bound_issuer": config.bound_issuer,
        "jwt_supported_algs": list(config.algorithms),
        "default_role": config.default_role,
        "oidc_client_id": config.client_id,
        "namespace_in_state": True,  # state carries everything that a login needs
    }


async def _config_from_request(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    config = _validated_config(ctx)
    view.delete("keys")
    if not config.public_keys:  # fail now instead of at every login
        keys = await ctx.compute(key_source.fetch_jwks, config.jwks_url, config.discovery_url, config.ca_pem)
        fetched = key_source.Fetched(keys=keys, at=int(ctx.now.timestamp()))
        view.put("keys", msgspec.msgpack.encode(fetched))
    return config


async def _import_config(ctx: HandlerContext, view: StorageView) -> Response:
    view.delete("keys")
    return Response(warnings=_SETTINGS.store(view, _validated_config(ctx)))


def _validated_config(ctx: HandlerContext) -> Config:
    data = ctx.data
    sources = [name for name in ("jwks_url", "oidc_discovery_url", "jwt_validation_pubkeys") if data[name]]
    if len(sources) != 1:
        raise InvalidArgument(
            "set exactly one of jwks_url, oidc_discovery_url and jwt_validation_pubkeys", field="jwks_url"
        )
    for pem in data["jwt_validation_pubkeys"]:
        key_source.read_public_key(pem)
    config = Config(
        jwks_url=data["jwks_url"],
        discovery_url=data["oidc_discovery_url"],
        ca_pem=data["oidc_discovery_ca_pem"] if data["oidc_discovery_url"] else data["jwks_ca_pem"],
        public_keys=data["jwt_validation_pubkeys"],
        bound_issuer=data["bound_issuer"],
        algorithms=data["jwt_supported_algs"],
        default_role=data["default_role"].lower(),
        client_id=data["oidc_client_id"],
        client_secret=data["oidc_client_secret"],
        state_key=ctx.random_bytes(32),
    )
    if config.client_id and not config.discovery_url:
        raise InvalidArgument("oidc_client_id requires oidc_discovery_url", field="oidc_discovery_url")
    if not config.public_keys:
        check_http_url(config.jwks_url or config.discovery_url, sources[0])
        trust_of(config.ca_pem, "oidc_discovery_ca_pem" if config.discovery_url else "jwks_ca_pem")
    return config


def _check(role: Role) -> Sequence[str]:
    if not role.user_claim:
        raise InvalidArgument(
            "user_claim is missing: name the claim that identifies the user, such as sub", field="user_claim"
        )
    warnings = claims.check_patterns(role)
    if role.role_type == "oidc":
        if not role.allowed_redirect_uris and role.callback_mode != "device":
            raise InvalidArgument(
                f"allowed_redirect_uris is missing: the command-line client uses {browser.COMMAND_URI}",
                field="allowed_redirect_uris",
            )
        return warnings  # the audience defaults to the client ID
    if role.max_age and not role.accepts_oidc:
        raise InvalidArgument("max_age applies only to roles with role_type=oidc", field="max_age")
    if not (role.bound_audiences or role.bound_subject or role.bound_claims or role.params.token_bound_cidrs):
        raise InvalidArgument(
            "the role would accept every JWT of this issuer: set bound_audiences, bound_subject, bound_claims"
            " or token_bound_cidrs",
            field="bound_audiences",
        )
    return warnings


_BINDINGS = ("bound_audiences", "bound_subject", "bound_claims", "token_bound_cidrs", "bound_cidrs")


class _JwtRoles(Roles[Role]):
    """The roles of the `jwt` and `oidc` auth methods."""

    async def build_record(
        self, ctx: HandlerContext, view: StorageView, before: Role | None
    ) -> RecordWithWarnings[Role]:
        """Build a role, and choose its type if a new role has no role_type.

        Such a role accepts both JWT logins (the default in release 0.2.0) and OIDC logins (Vault's default). However,
        if it has allowed_redirect_uris and no bound_* constraint, it accepts only OIDC logins, because it would
        otherwise accept every JWT of its issuer.
        """
        if ctx.data["role_type"] is not None:
            before = before and msgspec.structs.replace(before, is_untyped=False)
        elif before is None:
            is_oidc_only = ctx.data["allowed_redirect_uris"] and not any(ctx.data[name] for name in _BINDINGS)
            before = Role(role_type="oidc") if is_oidc_only else Role(is_untyped=True)
        return await super().build_record(ctx, view, before)


_ROLES = _JwtRoles(Role, ROLE, _check, gated=("max_age",))


_SETTINGS = Settings(
    Config,
    CONFIG,
    _config_from_request,
    _config_response,
    help="Configure the keys that verify JWTs, and the OIDC client.",
    default=Config(),
    risks=lambda config: url_risks("jwks_url", config.jwks_url) + url_risks("oidc_discovery_url", config.discovery_url),
    asks_outside=True,
    cached=True,
)
_config = _SETTINGS.load
