"""The `github` auth method: members of a GitHub organization log in with a personal access token. The API is Vault's.

config         the organization and the URL of GitHub's API
teams/<name>   a team's policies, at `map/teams/<name>`; "default" applies to all members
users/<name>   a user's policies, at `map/users/<name>`
seen/<name>    a user's last known teams, for renewals that cannot ask GitHub
names/<id>     an account's name at its last login, so that a renamed account keeps its entity
ids/<name>     the account that last logged in under a name

The access token is stored in the entry of the login's token, so that each renewal can ask GitHub again.
"""

import dataclasses
import json
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

import msgspec

from holdfast.auth.common import observations
from holdfast.auth.common.http_client import UnexpectedStatus, check_http_url, fetch
from holdfast.auth.common.policy_mappings import USER_OBJECTS, Entries, Entry, last_groups, load, policies_of, save_seen
from holdfast.auth.common.rejections import LoginRejected, check_network, login_path
from holdfast.auth.common.roles import deprecated_fields
from holdfast.auth.common.settings import Settings
from holdfast.common.insecure import url_risks
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    Login,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.fields import NullMap
from holdfast.core.plugin.forms import Policies
from holdfast.core.plugin.helpers.holder_credentials import ACCESS_TOKEN
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.core.plugin.helpers.unchecked_accounts import mark_unchecked
from holdfast.core.plugin.internal.accounts import NAME_REUSED, Account
from holdfast.core.plugin.internal.layout import CONFIGURATION, Layout, ObjectKind
from holdfast.core.plugin.internal.provider_accounts import ProviderAccount, ReportedAccount, account_fact
from holdfast.core.plugin.presentation import EnginePresentation, unmasked
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Rejected, Unreachable

PAGES_MAX = 25
"""The number of pages, of 100 organizations or teams each, that are read at most."""

_REJECTED = "the GitHub token is invalid, or its owner is not a member of the organization"
_WHO = "GitHub"
_DEPRECATED_NAMES = {"token_ttl": "ttl", "token_max_ttl": "max_ttl"}
_ACCOUNT_ID = ":account_id"
"""The key under which a login stores the numeric GitHub account ID (in `Login.known`)."""
_BASE_URL = ":base_url"
"""The key of the only API to which that access token may be sent."""
_PUBLIC_API = "https://api.github.com"

_LAST_TEAMS = Fallback("config", "renewals use the last known teams, and do not check the membership")


@dataclass(frozen=True, kw_only=True)
class _Joined(Policies):
    """A comma-separated string as it was written, or a list that is joined to one; () if omitted."""

    as_written: bool = True

    def effective(self, value: Any) -> Any:
        return super().effective(value.split(",") if isinstance(value, str) else value)

    def read(self, value: Any, name: str) -> Any:
        items = super().read(value, name)
        return value if isinstance(value, str) else ",".join(items)


_VALUE: Mapping[str, Field] = {
    "value": _Joined("Policies to attach to tokens.", label="Policies", null_value=NullMap(), if_empty=IfEmpty.NOTHING)
}

_CONFIG: Mapping[str, Field] = {
    "organization": Text(
        "Name of the GitHub organization whose members can log in.",
        required=True,
        pattern="[A-Za-z0-9_-]+",
        rule="a GitHub organization name",
    ),
    "organization_id": Integer("Numeric ID of the organization. If omitted, it is looked up on GitHub."),
    "base_url": Text(f"URL of the API of GitHub Enterprise. Defaults to {_PUBLIC_API}."),
    **TOKEN_FIELDS,
    **deprecated_fields(_DEPRECATED_NAMES),
}
_LOGIN: Mapping[str, Field] = {
    "token": Text(
        "GitHub personal access token with the read:org scope.",
        required=True,
        secret=True,
        pattern="[!-~]+",
        rule="printable ASCII without spaces",
    )
}


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The mount's configuration. params: the token parameters of all users."""

    format: int = 1
    organization: str
    organization_id: int
    base_url: str
    params: TokenParams = TokenParams()
    has_default_url: bool = False

    @property
    def written_url(self) -> str:
        """base_url as a read returns it."""
        return "" if self.has_default_url else f"{self.base_url}/"


class _Mappings(Entries):
    async def read(self, ctx: HandlerContext, view: StorageView) -> Response:
        if ctx.vault_api and await self.load(view, self.named(ctx)) is None:
            return Response(status=200)
        return await super().read(ctx, view)


_TEAMS = _Mappings("teams", _VALUE, "Assign policies to a GitHub team.", path="map/teams")
_USERS = _Mappings(
    "users", _VALUE, "Assign policies to a GitHub user, in addition to those of the user's teams.", path="map/users"
)


class Member(msgspec.Struct, frozen=True):
    """A member of the organization.

    teams: team names and slugs, each as spelled and in lower case.
    id: the account's number, which survives a rename; 0 if unknown.
    """

    login: str
    teams: tuple[str, ...]
    id: int = 0


class GithubMethod:
    """The `github` auth method."""

    help = "Authenticate members of a GitHub organization."

    kind = "auth"

    type = "github"
    layout = Layout(
        ObjectKind("team", "teams/", "map/teams/"),
        dataclasses.replace(USER_OBJECTS, path="map/users/"),
        rest=CONFIGURATION,
    )
    presentation = EnginePresentation(response_fields=unmasked("key", label="Name"))
    sole_routes = ("config", "map/teams", "map/teams/{name}", "map/users", "map/users/{name}")

    def paths(self) -> Sequence[PathSpec]:
        return (
            _SETTINGS.spec(),
            *_TEAMS.paths(),
            *_USERS.paths(),
            login_path(_REJECTED, _login, _LOGIN, "Log in with a GitHub personal access token."),
        )

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report insecure settings, and mappings that grant `root`."""
        for finding in await _SETTINGS.diagnose(view):
            yield finding
        for mappings in (_TEAMS, _USERS):
            async for finding in mappings.diagnose(view):
                yield finding

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:
        """Return a login's user."""
        return await _USERS.load_account(view, metadata.get("username", "").lower())

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login with the holder's last known teams."""
        name = metadata.get("username", "")
        config = await _find_config(view, metadata)
        if config is None or (teams := await last_groups(view, name.lower(), metadata)) is None:
            return None
        login = await _login_of(view, config, Member(name, teams))
        return msgspec.structs.replace(login, groups=None)  # only current information changes external groups

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """Re-evaluate a login for token renewal, with the holder's current memberships if GitHub can be asked."""
        if ACCESS_TOKEN in metadata and (config := await _find_config(view, metadata)) is not None:
            if _api_url(metadata.get(_BASE_URL, "")) != config.base_url:
                return None  # the holder did not entrust the access token to this server
            with _LAST_TEAMS.if_unreachable():
                return await _check_membership(ctx, view, config, metadata["username"], metadata[ACCESS_TOKEN])
        login = await self.login_now(metadata, view)
        return None if login is None else mark_unchecked(login, ctx.now)


async def _find_config(view: StorageView, metadata: Mapping[str, str]) -> Config | None:
    """Return the configuration, or None if a login's organization or username now means another."""
    config = await _SETTINGS.find(view)
    name = metadata.get("username", "")
    if config is None or not name or metadata.get("org") != config.organization:
        return None
    account_id = metadata.get(_ACCOUNT_ID)
    if account_id is not None and await observations.get(view, f"ids/{name.lower()}") != account_id.encode():
        return None  # the name, its entity and the teams recorded under it now belong to another account
    return config


async def _check_membership(
    ctx: HandlerContext, view: StorageView, config: Config, name: str, access_token: str
) -> Login | None:
    """Return the login that an access token would get now, or None. name: its owner's name at the login."""
    membership = await ctx.compute(member, config.base_url, config.organization_id, access_token)
    if membership is None or not membership.login:
        return None
    if membership.login.lower() == name.lower():  # only a login records whose a new name is
        await save_seen(view, name.lower(), membership.teams)
    return await _login_of(view, config, membership)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    config = await _SETTINGS.load(view)
    check_network(ctx, config.params)
    membership = await ctx.compute(member, config.base_url, config.organization_id, ctx.data["token"])
    if membership is None:
        raise LoginRejected("GitHub rejected the token")
    if not membership.login:
        raise LoginRejected("the token's owner is not in the organization, or the token lacks the read:org scope")
    await save_seen(view, membership.login.lower(), membership.teams)
    login = await _login_of(view, config, membership)
    known = {_ACCOUNT_ID: str(membership.id), ACCESS_TOKEN: ctx.data["token"], _BASE_URL: config.base_url}
    if await observations.get(view, f"ids/{membership.login.lower()}") not in (None, str(membership.id).encode()):
        known[NAME_REUSED] = "true"
    if membership.id:
        account = ProviderAccount(id=str(membership.id), source=config.base_url)
        known |= account_fact(ReportedAccount(account=account, is_permanent=True))
    previous_names = await _record_name(view, membership)
    return msgspec.structs.replace(login, other_aliases=previous_names, known=known)


async def _record_name(view: StorageView, found: Member) -> tuple[str, ...]:
    """Store the account's current name. Returns its previous name, unless another account has logged in under it."""
    account = str(found.id).encode()
    previous = (await observations.get(view, f"names/{found.id}") or b"").decode()
    is_own = bool(previous) and await observations.get(view, f"ids/{previous.lower()}") == account
    await observations.put(view, f"names/{found.id}", found.login.encode())
    await observations.put(view, f"ids/{found.login.lower()}", account)
    return (previous,) if is_own and previous != found.login else ()


async def _login_of(view: StorageView, config: Config, found: Member) -> Login:
    own = await load(view, f"users/{found.login.lower()}") or Entry()
    of_teams = await policies_of(view, ("default", *found.teams), "teams")
    policies = {*config.params.token_policies, *own.policies, *of_teams}
    said = {"username": found.login, "org": config.organization}
    login = config.params.login(found.login, display_name=found.login, metadata=said, case_insensitive=True)
    return msgspec.structs.replace(login, policies=tuple(sorted(policies)), groups=found.teams)


def member(base_url: str, organization: int, token: str) -> Member | None:
    """Look up a token's owner. Blocks. Raises Unavailable, and FailedPrecondition if the owner has too many teams.

    Returns None if GitHub rejects the token, and a Member with an empty login if the owner is not in the organization.
    """
    who = _get(f"{base_url}/user", token)
    if who is None:
        return None
    try:
        if not any(entry["id"] == organization for entry in _get_all_pages(f"{base_url}/user/orgs", token) or ()):
            return Member("", ())
        if (all_teams := _get_all_pages(f"{base_url}/user/teams", token)) is None:
            return None  # a team's policy may deny access, so the teams must be known
        teams = [team for team in all_teams if team["organization"]["id"] == organization]
        spelled = [str(team[key]) for team in teams for key in ("name", "slug")]
        names = {user_team for name in spelled for user_team in (name.lower(), name)}
        return Member(str(who["login"]), tuple(sorted(names)), int(who["id"]))
    except KeyError, TypeError, ValueError:
        raise Rejected(f"{_WHO} returned an unexpected response: check base_url") from None


def _get_all_pages(url: str, token: str) -> Sequence[Any] | None:
    """Return a complete list, or None if the token may not read it."""
    items: list[Any] = []
    for page in range(1, PAGES_MAX + 1):
        part = _get(f"{url}?per_page=100&page={page}", token)
        if part is None:
            return None
        items += part
        if len(part) < 100:
            return items
    raise FailedPrecondition(
        f"the GitHub account is in {PAGES_MAX * 100:,} or more organizations or teams, which is over the limit:"
        " leave some of them, or use another account"
    )


def _get(url: str, token: str) -> Any:
    """GET a JSON document. Returns None if the token is invalid or may not read it."""
    headers = [("Accept", "application/vnd.github+json"), ("User-Agent", "holdfast")]
    if token:
        headers.append(("Authorization", f"Bearer {token}"))
    try:
        response = fetch(_WHO, url, "", b"", headers, (401, 403, 404))
    except Unreachable as error:
        if isinstance(error.__cause__, UnexpectedStatus) and error.__cause__.status == 429:
            # Not an outage: each account has its own rate limit, which a former member could keep exhausted.
            raise Rejected(f"{_WHO} is throttling requests: retry later") from None
        raise
    try:
        return None if response is None else json.loads(response)
    except ValueError, RecursionError:
        raise Rejected(f"{_WHO} returned a response that is not JSON") from None


def organization_id(base_url: str, name: str) -> int:
    """Look up an organization's ID, which survives a rename. Blocks. Raises InvalidArgument or Unavailable."""
    organization = _get(f"{base_url}/orgs/{quote(name)}", "")
    if not isinstance(organization, dict) or not isinstance(organization.get("id"), int):
        raise InvalidArgument(
            "GitHub has no public organization with this name: set organization_id too", field="organization"
        )
    return int(organization["id"])


def _api_url(base_url: str) -> str:
    return (base_url or _PUBLIC_API).rstrip("/")


async def _config_from_request(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    base_url = check_http_url(_api_url(ctx.data["base_url"]), "base_url")
    name = ctx.data["organization"]
    org_id = ctx.data["organization_id"]
    if not org_id and before is not None and (before.organization, before.base_url) == (name, base_url):
        org_id = before.organization_id
    org_id = org_id or await ctx.compute(organization_id, base_url, name)
    params = (TokenParams() if before is None else before.params).changed(ctx.data, aliases=_DEPRECATED_NAMES)
    return Config(
        organization=name,
        organization_id=org_id,
        base_url=base_url,
        params=params,
        has_default_url=not ctx.data["base_url"],
    )


def _config_response(config: Config) -> dict[str, Any]:
    presented = {"organization": config.organization, "organization_id": config.organization_id}
    return {**presented, "base_url": config.written_url, **config.params.to_response()}


_SETTINGS = Settings(
    Config,
    _CONFIG,
    _config_from_request,
    _config_response,
    help="Configure the GitHub organization and API URL.",
    calls_external=True,
    risks=lambda config: url_risks("base_url", config.base_url),
    stays=lambda config: {"organization": config.organization, "base_url": config.written_url},
)
