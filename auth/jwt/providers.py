"""`provider_config`: groups and user attributes that a provider does not put into its tokens as a plain list.

Requests go only to Microsoft's and Google's APIs, to the token's issuer, and to the token URL in the configured key.
"""

import json
from collections.abc import Callable, Mapping
from typing import Annotated, Any, NamedTuple
from urllib.parse import quote, urlencode, urlsplit

import jwt
import msgspec

from holdfast.auth.common import jwt_claims
from holdfast.auth.common.http_client import check_http_url, fetch_json
from holdfast.auth.common.jwt_claims import Role
from holdfast.auth.common.jwt_keys import Config
from holdfast.auth.common.rejections import LoginRejected
from holdfast.core.namespaces import cloud_identity
from holdfast.core.plugin import HandlerContext, Redacted, StorageView
from holdfast.core.plugin.helpers.credentials import node_identity
from holdfast.proto.errors import InvalidArgument, Rejected

GRAPH_URL = "https://graph.microsoft.com"
DIRECTORY_URL = "https://admin.googleapis.com/admin/directory/v1"
SIGNING_URL = "https://iamcredentials.googleapis.com/v1/projects/-/serviceAccounts"
TOKEN_URL = "https://oauth2.googleapis.com/token"  # noqa: S105  (a URL)

REQUESTS_MAX = 500
"""How many pages of Google groups one login may fetch."""

_GRAPH_HOSTS = {
    "graph.windows.net": GRAPH_URL,
    "graph.microsoftonline.us": "https://graph.microsoft.us",
    "graph.chinacloudapi.cn": "https://microsoftgraph.chinacloudapi.cn",
}
"""The hosts of the retired Azure AD Graph API, which tokens still name, and their successors."""

_SEPARATORS = {"ibmisam": " ", "secureauth": ","}
_SCOPE = "https://www.googleapis.com/auth/admin.directory.{}.readonly"
_KEY = "gsuite_service_account"
_FIELD = "provider_config"
_NEEDS_MODE = f"only Vault mode uses the node's own Google identity: set {_KEY}, and remove impersonate_principal"


class _Provider(Redacted, frozen=True):
    provider: str = ""
    fetch_groups: bool = False
    fetch_user_info: bool = False
    gsuite_service_account: str = ""
    gsuite_admin_impersonate: str = ""
    impersonate_principal: str = ""
    groups_recurse_max_depth: Annotated[int, msgspec.Meta(ge=0)] = 0
    user_custom_schemas: str = ""
    domain: str = ""

    @property
    def uses_node(self) -> bool:
        """Whether Google is asked with the node's own identity, which needs Vault mode."""
        return bool(self.impersonate_principal or not self.gsuite_service_account)


class _ServiceAccount(Redacted, frozen=True):
    client_email: str
    private_key: str
    token_uri: str = TOKEN_URL


class Additions(NamedTuple):
    """What a provider adds to a token."""

    claims: Mapping[str, Any] = {}
    groups: tuple[str, ...] | None = None
    """Replaces the groups claim, unless it is None."""


def _parse(text: str) -> _Provider:
    try:
        return msgspec.json.decode(text or "{}", type=_Provider, strict=False)
    except msgspec.MsgspecError:
        raise InvalidArgument("an option in provider_config has the wrong type", field=_FIELD) from None


def _service_account(options: _Provider) -> _ServiceAccount:
    try:
        account = msgspec.json.decode(options.gsuite_service_account, type=_ServiceAccount)
        jwt.encode({}, jwt.Key.load(account.private_key, "RS256"))
    except msgspec.MsgspecError, jwt.PyJWTError, ValueError, TypeError, AttributeError:
        raise InvalidArgument(
            f"{_KEY} must be the JSON of a service account key: a node does not use its own files",
            field=_FIELD,
        ) from None
    check_http_url(account.token_uri, _FIELD)
    return account


def validate(text: str, *, vault_mode: bool) -> None:
    """Raise InvalidArgument for a `provider_config` that logins could not use."""
    options = _parse(text)
    if json.loads(text or "{}") and options.provider not in ("azure", "gsuite", *_SEPARATORS):
        raise InvalidArgument("provider must be azure, gsuite, ibmisam or secureauth", field=_FIELD)
    if options.provider == "gsuite" and (options.fetch_groups or options.fetch_user_info):
        if not options.uses_node:
            _service_account(options)
        elif not vault_mode:
            raise InvalidArgument(_NEEDS_MODE, field=_FIELD)


def without_secrets(text: str) -> dict[str, Any]:
    """Return a `provider_config` for a read."""
    return {name: value for name, value in json.loads(text or "{}").items() if name != _KEY}


async def additions(
    ctx: HandlerContext, view: StorageView, config: Config, role: Role, claims: Mapping[str, Any], access_token: str
) -> Additions:
    """Return what the provider adds to a verified token. Raises LoginRejected or Unavailable."""
    options = _parse(config.provider_config)
    if options.provider == "gsuite" and (options.fetch_user_info or (options.fetch_groups and role.groups_claim)):
        if options.uses_node and not ctx.vault_mode:
            raise LoginRejected(_NEEDS_MODE)
        if options.uses_node and not await cloud_identity.is_allowed(view):
            raise LoginRejected(cloud_identity.NOT_ALLOWED)
        user, now = jwt_claims.user(role, claims), int(ctx.now.timestamp())
        return await ctx.compute(_ask_google, options, user, bool(role.groups_claim), now)
    if not role.groups_claim:
        return Additions()
    listed = jwt_claims.claim(claims, role.groups_claim)
    if options.provider in _SEPARATORS and isinstance(listed, str):
        return Additions(groups=tuple(filter(None, listed.split(_SEPARATORS[options.provider]))))
    if options.provider == "azure" and (options.fetch_groups or listed is None):
        if not access_token:
            raise LoginRejected("the groups must be fetched, but the login has no distributed_claim_access_token")
        url = f"{GRAPH_URL}/v1.0/me/getMemberObjects" if options.fetch_groups else _claim_source(role, claims)
        ca_pem = config.ca_pem if _origin(url) == _origin(str(claims.get("iss"))) else ""
        return Additions(groups=await ctx.compute(_ask_graph, url, ca_pem, access_token))
    return Additions()


def _origin(url: str) -> str:
    return "/".join(url.split("/")[:3])


def _claim_source(role: Role, claims: Mapping[str, Any]) -> str:
    """Return the URL of the groups that did not fit into the token (OIDC Core 1.0, 5.6.2)."""
    try:
        url = claims["_claim_sources"][claims["_claim_names"][role.groups_claim]]["endpoint"]
        parts = urlsplit(url)
    except KeyError, TypeError, ValueError, AttributeError:
        raise LoginRejected("the claim in groups_claim is missing, and the token names no source for it") from None
    if parts.netloc in _GRAPH_HOSTS:
        return f"{_GRAPH_HOSTS[parts.netloc]}/v1.0{parts.path}"
    if _origin(url) not in (*_GRAPH_HOSTS.values(), _origin(str(claims.get("iss")))):
        raise LoginRejected("the source of the groups claim is neither Microsoft Graph nor the token's issuer")
    return str(url)


def _ask_graph(url: str, ca_pem: str, access_token: str) -> tuple[str, ...]:
    if not (access_token.isascii() and access_token.isprintable()):
        raise LoginRejected("the access token is malformed")
    headers = (("Authorization", f"Bearer {access_token}"),)
    groups = fetch_json("Microsoft Graph", url, ca_pem, '{"securityEnabledOnly": false}', headers, (401, 403)).get(
        "value"
    )
    if not isinstance(groups, list):
        raise LoginRejected("Microsoft Graph returned no groups: check the access token's permissions")
    return tuple(map(str, groups))


def _ask_google(options: _Provider, user: str, wants_groups: bool, now: int) -> Additions:  # noqa: FBT001
    """Fetch a user's groups and custom attributes from Google Workspace. Blocks. Raises Unavailable."""
    headers = (("Authorization", f"Bearer {_google_access_token(options, now)}"),)

    def get(path: str, **query: str) -> dict[str, Any]:
        url = f"{DIRECTORY_URL}/{path}?{urlencode({name: value for name, value in query.items() if value})}"
        return fetch_json("Google Workspace", url, "", "", headers)

    try:
        schemas = {}
        if options.fetch_user_info:
            entry = get(
                f"users/{quote(user, safe='')}", projection="custom", customFieldMask=options.user_custom_schemas
            )
            schemas = dict(entry.get("customSchemas", {}))
        return Additions(schemas, _google_groups(get, options, user) if options.fetch_groups and wants_groups else None)
    except KeyError, TypeError, ValueError:
        raise Rejected("Google Workspace returned a malformed response") from None


def _google_access_token(options: _Provider, now: int) -> str:
    scopes = [_SCOPE.format(name) for name in ("group", "user")[: 1 + options.fetch_user_info]]
    grant = {"scope": " ".join(scopes), "iat": now, "exp": now + 300}
    grant |= {"sub": options.gsuite_admin_impersonate} if options.gsuite_admin_impersonate else {}
    if principal := options.impersonate_principal:
        url, assertion = TOKEN_URL, _signed_by(principal, {**grant, "iss": principal, "aud": TOKEN_URL})
    elif options.uses_node:
        return node_identity.google_token(scopes, now, options.gsuite_admin_impersonate)
    else:
        account = _service_account(options)
        url = account.token_uri
        assertion = jwt.encode(
            {**grant, "iss": account.client_email, "aud": url}, jwt.Key.load(account.private_key, "RS256")
        )
    form = urlencode({"grant_type": "urn:ietf:params:oauth:grant-type:jwt-bearer", "assertion": assertion})
    headers = (("Content-Type", "application/x-www-form-urlencoded"),)
    return str(fetch_json("Google's token service", url, "", form, headers).get("access_token"))


def _signed_by(principal: str, claims: Mapping[str, Any]) -> str:
    """Have Google sign a JWT as a service account that the node's own identity may impersonate."""
    token = node_identity.google_token(("https://www.googleapis.com/auth/cloud-platform",), claims["iat"])
    url, body = f"{SIGNING_URL}/{quote(principal, safe='@')}:signJwt", json.dumps({"payload": json.dumps(claims)})
    return str(fetch_json("Google IAM", url, "", body, (("Authorization", f"Bearer {token}"),)).get("signedJwt"))


def _google_groups(get: Callable[..., dict[str, Any]], options: _Provider, user: str) -> tuple[str, ...]:
    """Search breadth-first, so that each group is found at its least depth."""
    groups: dict[str, None] = {}
    pending = [(user, 0, "")]
    for _ in range(REQUESTS_MAX):
        member, depth, page_token = pending.pop(0)
        page = get("groups", userKey=member, domain=options.domain, pageToken=page_token)
        if page.get("nextPageToken"):
            pending.insert(0, (member, depth, page["nextPageToken"]))
        for email in (str(group["email"]) for group in page.get("groups", ())):
            if email not in groups and depth < options.groups_recurse_max_depth:
                pending.append((email, depth + 1, ""))
            groups[email] = None
        if not pending:
            return tuple(groups)
    raise LoginRejected("the user has too many nested groups: lower groups_recurse_max_depth")
