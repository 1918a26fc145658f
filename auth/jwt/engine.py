"""The configuration, roles and logins of the `jwt` and `oidc` auth methods (RFC 7519). The API is Vault's.

config         the key source (`key_source.Config`)
config/bearer  see `bearer.py`
keys           the fetched JWKS (`key_source.Fetched`); keys-<index> for each of jwks_pairs
posted/        see `posted.py`
roles/<name>   a role (`claims.Role`)

A rejected client gets a generic error. `explain/<role>` gives the reason to callers whose policies allow it.
"""

import dataclasses
import json
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any
from urllib.parse import urlencode

import msgspec

from holdfast.auth.common import jwt_claims as claims
from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common.http_client import check_http_url, trust_of
from holdfast.auth.common.jwt_claims import Role
from holdfast.auth.common.jwt_keys import PEM_BYTES_MAX, Config
from holdfast.auth.common.records import RecordWithWarnings
from holdfast.auth.common.rejections import LoginRejected, check_network, login_handler, login_path
from holdfast.auth.common.roles import Roles
from holdfast.auth.common.settings import Settings
from holdfast.auth.jwt import bearer, browser, device, posted, providers, userinfo
from holdfast.common.insecure import url_risks
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Login,
    LoginDenied,
    Operation,
    OperationSpec,
    PathSpec,
    RawBody,
    Response,
    SingleUse,
    StorageView,
    Text,
)
from holdfast.core.plugin.declared import parameters, response, updated
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.fields import missing
from holdfast.core.plugin.forms import Objects
from holdfast.core.plugin.helpers.trusted_certificates import check_trusted
from holdfast.core.plugin.internal.accounts import Account
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.internal.layout import CONFIGURATION, Layout, ObjectKind
from holdfast.core.plugin.internal.probes import Probe
from holdfast.core.plugin.presentation import LOGIN_ROLE, EnginePresentation, Format, unmasked
from holdfast.core.plugin.records import save
from holdfast.core.request import BEARER_LOGINS
from holdfast.proto.errors import InvalidArgument

_REJECTED = "the JWT is expired, is not signed by a trusted issuer, or does not match the role"

_OIDC_LOGIN = "oidc_login"
"""Marks a token as issued by an interactive login at the OIDC provider, not by a login with a JWT."""

_SAID = ":said"
"""The key under which a login stores the JWT claims that matched its role, as JSON, for checks at token renewal."""

_CASE_INSENSITIVE_CLAIMS = ("email", "mail", "preferred_username", "unique_name", "upn", "username")
"""User claims that providers compare case-insensitively. Others, such as sub, are opaque and case-sensitive."""

_CA = Text(
    "PEM-encoded CA certificates that verify the issuer's HTTPS server. Defaults to the system's CAs.",
    bytes_max=PEM_BYTES_MAX,
    value_format=Format.MULTILINE,
)
CONFIG: Mapping[str, Field] = {
    **parameters(Config, replaces=True),
    "namespace_in_state": parameters(Config)["namespace_in_state"],  # the only one that an update keeps, as in Vault
    "jwks_ca_pem": _CA,
    "oidc_discovery_ca_pem": _CA,
    "jwks_pairs": Objects(
        "Several key sets, each an object with jwks_url and jwks_ca_pem. Set exactly one key source.",
        members={"jwks_url": Text("URL of a JWKS.", required=True), "jwks_ca_pem": _CA},
        count_max=32,
    ),
}
ROLE: Mapping[str, Field] = parameters(Role)
_EXPLAIN: Mapping[str, Field] = {
    "jwt": Text("Signed JWT.", bytes_max=PEM_BYTES_MAX, required=True, secret=True),
    "distributed_claim_access_token": Text(
        "Access token with which the azure provider fetches the groups.", bytes_max=PEM_BYTES_MAX, secret=True
    ),
}
_LOGIN = {"role": Text("Name of the role to log in with. Defaults to default_role.", refers_to=LOGIN_ROLE), **_EXPLAIN}


class JwtMethod:
    """The `jwt` auth method."""

    help = "Authenticate with a JWT from a trusted issuer."

    kind = "auth"

    type = "jwt"
    layout = Layout(ObjectKind("role", "roles/", "role/"), rest=CONFIGURATION)
    presentation = EnginePresentation(response_fields=unmasked("accepted reason"))
    attention = (check_trusted("config", key_source.Config, lambda config: config.ca_pem),)
    sole_routes = ("config", bearer.PATH, "explain/{role}", "role", "role/{role}")

    @property
    def connection_probe(self) -> Probe:
        """Fetches the issuer's keys, which a write of the configuration already does."""
        return _SETTINGS.probe(lambda _config, _until: None)

    def paths(self) -> Sequence[PathSpec]:
        return (
            _SETTINGS.spec(),
            _BEARER.settings.spec(),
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
                        serialize=False,
                        calls_external=True,
                    )
                },
                "Explain why a role rejects a JWT.",
                captures=_ROLES.captures,
                caseless=True,
            ),
            dataclasses.replace(login_path(_REJECTED, _login, _LOGIN, "Log in with a JWT."), serves=BEARER_LOGINS),
            PathSpec(
                "oidc/auth_url",
                {
                    Operation.UPDATE: OperationSpec(
                        _begin, "Start an OIDC login.", browser.BEGIN, serialize=False, reads=True, calls_external=True
                    )
                },
                "Get the provider's authorization URL for an OIDC login.",
                unauthenticated=True,
            ),
            PathSpec(
                "oidc/callback",
                {
                    Operation.READ: OperationSpec(
                        login_handler(_REJECTED, _return),
                        "Log in and receive a token.",
                        browser.RETURN,
                        serialize=False,
                        writes=True,
                        calls_external=True,
                    ),
                    Operation.UPDATE: OperationSpec(
                        _post_callback,
                        "Log in with the parameters in the request body, or receive the provider's form post.",
                        browser.RETURN,
                        serialize=False,
                        calls_external=True,
                    ),
                },
                "Complete an OIDC login with the provider's authorization code.",
                unauthenticated=True,
            ),
            PathSpec(
                "oidc/poll",
                {
                    Operation.UPDATE: OperationSpec(
                        login_handler(_REJECTED, _poll),
                        "Receive a token if the user has completed the device login.",
                        device.POLL,
                        serialize=False,
                        calls_external=True,
                    )
                },
                "Poll for the completion of an OIDC device login.",
                unauthenticated=True,
            ),
        )

    @property
    def inventory(self) -> Inventory:
        """The roles."""
        return Inventory(StoredObjects("role/", Role, stored_at="roles/"))

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report insecure settings, and stored roles that would now fail validation or cause a warning."""
        for finding in await _SETTINGS.diagnose(view):
            yield finding
        async for finding in _ROLES.diagnose(view):
            yield finding
        async for finding in _BEARER.diagnose(view):
            yield finding

    async def login_role(self, ctx: HandlerContext, view: StorageView) -> str:
        """Return the role that a login names, that its bearer token selects, or the default role."""
        if ctx.data.get("role") == bearer.PATH:
            try:
                return await _BEARER.select(view, ctx.data.get("jwt", "")[:PEM_BYTES_MAX])
            except LoginRejected:
                return ""
        return str(ctx.data.get("role") or (await _config(view)).default_role)

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:
        """Return a login's role."""
        return await _ROLES.load_account(view, metadata.get("role", ""))

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login for token renewal: check its recorded claims against the current role."""
        config = await _config(view)

        def check(role: Role, renewal_data: Mapping[str, str]) -> None:
            if _SAID in renewal_data:
                recorded = json.loads(renewal_data[_SAID])
                if role.role_type == "oidc" or (role.accepts_oidc and _OIDC_LOGIN in renewal_data):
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
    if ctx.data["role"] == bearer.PATH:
        name = await _BEARER.select(view, ctx.data["jwt"])
        return bearer.for_one_request(await _authenticate(ctx, view, config, name))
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
    if browser.is_implicit(config):
        tokens = browser.Tokens(ctx.data["id_token"] or await posted.take(view, state))
    elif ctx.data["code"]:
        tokens = await browser.exchange_code(ctx, view, config, state)
    else:
        raise missing(browser.RETURN["code"], "code")
    return await _complete(ctx, view, config, state, tokens)


async def _post_callback(ctx: HandlerContext, view: StorageView) -> Response:
    """Receive a form post, after which the client requests its token, or else log in.

    The provider posts to this path if the web UI started the login, and the browser is then sent on to the UI, which
    posts again with its client_nonce. A command-line client relays the post that it received.
    """
    config = await _config(view)
    try:
        state = browser.decrypt_state(ctx, config, browser.State)
        is_from_ui = state.provider_redirect_uri != state.redirect_uri
        if not state.is_form_post or (is_from_ui and ctx.data["client_nonce"]):
            return await login_handler(_REJECTED, _return)(ctx, view)
        if browser.is_implicit(config):  # anyone can get a state, so store only what the provider signed for it
            if (await _verify_claims(ctx, view, config, ctx.data["id_token"])).get("nonce") != state.nonce:
                raise LoginRejected("the nonce claim does not match")
            await posted.store(ctx, view, state, ctx.data["id_token"])
    except LoginRejected as rejected:
        raise LoginDenied(_REJECTED, why=str(rejected)) from None
    if not is_from_ui:
        return Response()
    location = f"{state.redirect_uri}?{urlencode({name: ctx.data[name] for name in ('state', 'code')})}"
    return Response(raw=RawBody(content_type="text/plain", body=b"", status=303, headers=(("Location", location),)))


async def _complete(
    ctx: HandlerContext, view: StorageView, config: Config, state: browser.State | device.State, tokens: browser.Tokens
) -> Login:
    """Validate the ID token of a pending login (OIDC Core 1.0, 3.1.3.7) against the current role."""
    role = await _ROLES.load(view, state.role)
    if role is None or not role.accepts_oidc:
        raise LoginRejected("the OIDC role no longer exists")
    if isinstance(state, browser.State) and not browser.allows_redirect(role, state.redirect_uri):
        raise LoginRejected("the role no longer allows the redirect_uri of this login")
    if isinstance(state, device.State) and role.callback_mode != "device":
        raise LoginRejected("the role no longer allows the device flow")
    id_claims = await _verify_claims(ctx, view, config, tokens.id_token)
    _check_issuer(config, str(id_claims.get("iss", "")))
    audiences = id_claims.get("aud")
    if config.client_id not in (audiences if isinstance(audiences, list) else [audiences]):
        raise LoginRejected("the aud claim does not contain oidc_client_id")
    if id_claims.get("azp", config.client_id) != config.client_id:
        raise LoginRejected("the azp claim names another client")
    if isinstance(state, browser.State) and id_claims.get("nonce") != state.nonce:
        raise LoginRejected("the nonce claim does not match")
    proof = SingleUse(state.verifier if isinstance(state, browser.State) else state.code, state.expires)
    merged = await userinfo.merge_claims(ctx, view, config, role, id_claims, tokens.access_token)
    role = userinfo.without_unusable_mappings(role, id_claims, merged)
    login = await _login_of(ctx, view, role, state.role, config, merged, tokens.access_token, is_oidc=True)
    return msgspec.structs.replace(login, single_use=proof)


def _check_issuer(config: Config, issuer: str) -> None:
    if issuer.rstrip("/") != config.discovery_url.rstrip("/"):
        raise LoginRejected("the iss claim does not match oidc_discovery_url")


async def _explain(ctx: HandlerContext, view: StorageView) -> Response:
    try:
        login = await _authenticate(ctx, view, await _config(view), _ROLES.named(ctx))
    except LoginRejected as rejected:
        return Response(data={"accepted": False, "reason": str(rejected)})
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
    verified = await _verify_claims(ctx, view, config, ctx.data["jwt"].strip())
    return await _login_of(ctx, view, role, name, config, verified, ctx.data["distributed_claim_access_token"])


async def _verify_claims(ctx: HandlerContext, view: StorageView, config: Config, token: str) -> Mapping[str, Any]:
    """Verify a JWT's signature and return its claims. Raises LoginRejected."""
    if not (config.public_keys or config.jwks_url or config.discovery_url or config.jwks_pairs):
        raise LoginRejected("the auth method is not configured: write to its path config")
    return await key_source.verified_claims(ctx, view, config, token)


def _with_default_audience(role: Role, config: Config) -> Role:
    """Return the role with its default audience: the client ID, for an OIDC login without bound_audiences."""
    if role.bound_audiences:
        return role
    return msgspec.structs.replace(role, bound_audiences=(config.client_id,))


async def _login_of(
    ctx: HandlerContext,
    view: StorageView,
    role: Role,
    name: str,
    config: Config,
    said: Mapping[str, Any],
    access_token: str,
    *,
    is_oidc: bool = False,
) -> Login:
    bound, added = _with_default_audience(role, config) if is_oidc else role, providers.Additions()
    check_network(ctx, role.params)
    if config.provider_config:  # ask the provider only about a current token; bound_claims may name what it adds
        claims.check(msgspec.structs.replace(bound, bound_claims={}), said, config.bound_issuer, ctx.now)
        added = await providers.additions(ctx, view, config, role, said, access_token)
        said = {**added.claims, **said}
    fitting = claims.check(bound, said, config.bound_issuer, ctx.now)
    who, metadata = claims.user(role, said), {**claims.metadata(role, said), "role": name}
    renewal_data = {_SAID: json.dumps(fitting), **({_OIDC_LOGIN: "true"} if is_oidc else {})}
    login = role.params.login(
        who, display_name=who, metadata=metadata, renewal_data=renewal_data, account_id=role.account_id
    )
    case_insensitive = role.user_claim.removeprefix("/") in _CASE_INSENSITIVE_CLAIMS
    groups = added.groups
    if groups is None and role.groups_claim:
        if claims.claim(said, role.groups_claim) is None:  # a group's policies may deny access
            raise LoginRejected("the claim in groups_claim is missing")
        groups = claims.groups(role, said)
    if is_oidc and (claimed_name := claims.readable_name(said)):
        login = msgspec.structs.replace(login, claimed_name=claimed_name)
    return msgspec.structs.replace(login, groups=groups, case_insensitive=case_insensitive)


def _config_response(config: Config) -> dict[str, Any]:
    return {
        **response(config),
        **dict(zip(_ca_parameters(config.discovery_url), (config.ca_pem, config.unused_ca_pem), strict=True)),
        "jwks_pairs": [{"jwks_url": url, "jwks_ca_pem": ca_pem} for url, ca_pem in config.jwks_pairs],
        "provider_config": providers.without_secrets(config.provider_config),
    }


def _ca_parameters(discovery_url: str) -> tuple[str, str]:
    """Return the parameters of `Config.ca_pem` and `Config.unused_ca_pem`."""
    return ("oidc_discovery_ca_pem", "jwks_ca_pem") if discovery_url else ("jwks_ca_pem", "oidc_discovery_ca_pem")


async def _config_from_request(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:
    config = await _validated_config(ctx, view, before)
    sources = {f"keys-{index}": (url, "", ca_pem) for index, (url, ca_pem) in enumerate(config.jwks_pairs)}
    if config.jwks_url or config.discovery_url:
        sources["keys"] = (config.jwks_url, config.discovery_url, config.ca_pem)
    for path, source in sources.items():  # fail now instead of at every login
        keys = await ctx.compute(key_source.fetch_jwks, *source)
        save(view, path, key_source.Fetched(keys=keys, at=int(ctx.now.timestamp())))
    await userinfo.forget_provider(view)
    return config


async def _import_config(ctx: HandlerContext, view: StorageView) -> Response:
    return Response(warnings=_SETTINGS.store(view, await _validated_config(ctx, view, await _SETTINGS.find(view))))


async def _validated_config(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:
    """Return the configuration that a request describes, and delete the keys that were fetched for the previous one."""
    data, before = ctx.data, before or Config()
    sources = ("jwks_url", "oidc_discovery_url", "jwt_validation_pubkeys", "jwks_pairs")
    if sum(bool(data[name]) for name in sources) != 1:
        raise InvalidArgument(f"set exactly one of {', '.join(sources[:-1])} and {sources[-1]}", field="jwks_url")
    used_ca, unused_ca = _ca_parameters(data["oidc_discovery_url"])
    config = updated(
        Config(namespace_in_state=before.namespace_in_state),
        data,
        ca_pem=data[used_ca],
        unused_ca_pem=data[unused_ca],
        jwks_pairs=tuple((pair["jwks_url"], pair["jwks_ca_pem"]) for pair in data["jwks_pairs"]),
        default_role=data["default_role"].lower(),
        provider_config="" if data["provider_config"] == "{}" else data["provider_config"],
        state_key=ctx.random_bytes(32),
    )
    for pem in config.public_keys:
        key_source.read_public_key(pem)
    if config.client_id and not config.discovery_url:
        raise InvalidArgument("oidc_client_id requires oidc_discovery_url", field="oidc_discovery_url")
    if "id_token" in config.oidc_response_types and config.oidc_response_mode != "form_post":
        raise InvalidArgument(
            "the response type id_token requires oidc_response_mode=form_post", field="oidc_response_mode"
        )
    for name, url in _urls(config):
        check_http_url(url, name)
    for _, ca_pem in config.jwks_pairs:
        trust_of(ca_pem, "jwks_pairs")
    if config.jwks_url or config.discovery_url:
        trust_of(config.ca_pem, used_ca)
    providers.validate(config.provider_config, vault_mode=ctx.vault_mode)
    for path in ("keys", *(f"keys-{index}" for index in range(len(before.jwks_pairs)))):
        view.delete(path)
    return config


def _urls(config: Config) -> list[tuple[str, str]]:
    """Return the URLs of the key source, each after its parameter's name."""
    single = [("jwks_url", config.jwks_url), ("oidc_discovery_url", config.discovery_url)]
    return [(name, url) for name, url in (*single, *(("jwks_pairs", url) for url, _ in config.jwks_pairs)) if url]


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
        warnings.append("max_age is meant for OIDC logins: this role rejects a JWT without a recent auth_time claim")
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

        Such a role accepts both JWT logins and OIDC logins. However, if it has allowed_redirect_uris and no bound_*
        constraint, it accepts only OIDC logins, because it would otherwise accept every JWT of its issuer.

        Through Vault's API, role_type defaults to oidc in a write that has allowed_redirect_uris. Such a write to a
        role of type jwt is rejected, because it would open the role to OIDC logins.
        """
        if ctx.vault_api and ctx.data["allowed_redirect_uris"] and not ctx.data["role_type"]:
            if before is not None and before.role_type == "jwt" and not before.is_untyped:
                raise InvalidArgument(
                    "the role has role_type jwt, but allowed_redirect_uris is for OIDC logins: send role_type too",
                    field="role_type",
                )
            ctx = msgspec.structs.replace(ctx, data={**ctx.data, "role_type": "oidc"})
        if ctx.data["role_type"] is not None:
            before = before and msgspec.structs.replace(before, is_untyped=False)
        elif before is None:
            is_oidc_only = ctx.data["allowed_redirect_uris"] and not any(ctx.data[name] for name in _BINDINGS)
            before = Role(role_type="oidc") if is_oidc_only else Role(is_untyped=True)
        return await super().build_record(ctx, view, before)


_ROLES = _JwtRoles(Role, {}, _check, resets=["bound_claims_type"])
_BEARER = bearer.BearerRoles(_ROLES)


_SETTINGS = Settings(
    Config,
    CONFIG,
    _config_from_request,
    _config_response,
    help="Configure the keys that verify JWTs, and the OIDC client.",
    default=Config(),
    risks=lambda config: [risk for name, url in _urls(config) for risk in url_risks(name, url)],
    vault_default=lambda: None,
    calls_external=True,
    cached=True,
)
_config = _SETTINGS.load
