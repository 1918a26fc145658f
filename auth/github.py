"""`github`: members of an organisation at GitHub log in with a token of theirs. Names and meanings are Vault's.

config         the organisation, and where GitHub's API is
teams/<name>   what a team may do, at `map/teams/<name>`; "default" is everybody
users/<name>   what somebody may do, at `map/users/<name>`
seen/<name>    the teams that somebody was in at the last login, which renewals go by
names/<id>     the name that an account had at its last login, so that it keeps its entity when it is renamed
ids/<name>     the account that last logged in under a name

The token goes to GitHub and is kept nowhere.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote

import msgspec

from holdfast.auth.common.http_client import check_url, fetch
from holdfast.auth.common.policy_mappings import Entries, Entry, load
from holdfast.auth.common.rejections import Refused, check_network, login_path
from holdfast.auth.common.settings import Settings
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Integer,
    Login,
    PathSpec,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Policies
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.proto.errors import InvalidArgument, Unavailable

PAGES_MAX = 10
"""How many pages of a hundred organisations or teams are read."""

_REFUSED = "GitHub does not know the token, or its holder is not in the organisation"
_WHO = "GitHub"
_VALUE: Mapping[str, Field] = {"value": Policies("The policies.")}

_CONFIG: Mapping[str, Field] = {
    "organization": Text("The organisation's name.", required=True, pattern="[A-Za-z0-9_-]+", rule="a name at GitHub"),
    "organization_id": Integer("Its id; GitHub is asked for it when it is not given."),
    "base_url": Text("Where the API is: https://api.github.com, or that of GitHub Enterprise.", required=True),
    **TOKEN_FIELDS,
}
_LOGIN: Mapping[str, Field] = {
    "token": Text("A personal access token that may read organisations (read:org).", required=True, secret=True,
                  pattern="[!-~]+", rule="a token")
}  # fmt: skip


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """See _CONFIG. params: of everybody's tokens."""

    format: int = 1
    organization: str
    organization_id: int
    base_url: str
    params: TokenParams = TokenParams()


class Member(msgspec.Struct, frozen=True):
    """Somebody in the organisation. teams: their names, and those in addresses (slugs), as they are and in lower
    case. id: the account's number, which survives a rename; 0 if unknown."""

    login: str
    teams: tuple[str, ...]
    id: int = 0


class GithubMethod:
    """See the module."""

    help = "Logins of members of an organisation at GitHub."

    kind = "auth"

    type = "github"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            _SETTINGS.spec(),
            *Entries("teams", _VALUE, "What teams may do.", path="map/teams").paths(),
            *Entries("users", _VALUE, "What people may do beside that.", path="map/users").paths(),
            login_path(_REFUSED, _login, _LOGIN, "Logs a member in."),
        )

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """See RenewsLogins: by the teams of the last login, with the policies that they have now."""
        config, name = await _SETTINGS.find(view), metadata.get("username", "")
        seen = await load(view, f"seen/{name.lower()}") if name else None
        if config is None or seen is None or metadata.get("org") != config.organization:
            return None
        return await _login_of(view, config, Member(name, seen.groups))


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    config = await _SETTINGS.load(view)
    check_network(ctx, config.params)
    found = await ctx.compute(member, config.base_url, config.organization_id, ctx.data["token"])
    if found is None:
        raise Refused("GitHub does not take the token")
    if not found.login:
        raise Refused("who has the token is not in the organisation, or the token may not read that (read:org)")
    path, seen = f"seen/{found.login.lower()}", Entry(groups=found.teams)
    if await load(view, path) != seen:
        view.put(path, msgspec.msgpack.encode(seen))
    login = await _login_of(view, config, found)
    return msgspec.structs.replace(login, other_aliases=await _record_name(view, found))


async def _record_name(view: StorageView, found: Member) -> tuple[str, ...]:
    """Store the account's current name. Returns its previous name, unless another account has logged in under it."""
    account = str(found.id).encode()
    previous = (await view.get(f"names/{found.id}") or b"").decode()
    is_own = bool(previous) and await view.get(f"ids/{previous.lower()}") == account
    if is_own and previous == found.login:
        return ()
    view.put(f"names/{found.id}", found.login.encode())
    view.put(f"ids/{found.login.lower()}", account)
    return (previous,) if is_own else ()


async def _login_of(view: StorageView, config: Config, found: Member) -> Login:
    own = [await load(view, f"teams/{team}") for team in ("default", *found.teams) if "/" not in team]
    own.append(await load(view, f"users/{found.login.lower()}"))
    policies = {*config.params.token_policies, *(policy for one in own if one is not None for policy in one.policies)}
    said = {"username": found.login, "org": config.organization}
    login = config.params.login(found.login, display_name=found.login, metadata=said)
    return msgspec.structs.replace(login, policies=tuple(sorted(policies)), groups=found.teams)


def member(base_url: str, organization: int, token: str) -> Member | None:
    """Who has a token; None when GitHub does not take it, and nobody's name when they are not in the organisation.
    Blocks. Raises Unavailable."""
    who = _get(f"{base_url}/user", token)
    if who is None:
        return None
    try:
        if not any(one["id"] == organization for one in _listed(f"{base_url}/user/orgs", token)):
            return Member("", ())
        teams = [one for one in _listed(f"{base_url}/user/teams", token) if one["organization"]["id"] == organization]
        spelled = [str(team[key]) for team in teams for key in ("name", "slug")]
        names = {one for name in spelled for one in (name.lower(), name)}
        return Member(str(who["login"]), tuple(sorted(names)), int(who["id"]))
    except (KeyError, TypeError, ValueError):
        raise Unavailable(f"{_WHO} answers otherwise than its API does: see base_url") from None


def _listed(url: str, token: str) -> Sequence[Any]:
    found: list[Any] = []
    for page in range(1, PAGES_MAX + 1):
        part = _get(f"{url}?per_page=100&page={page}", token)
        if part is None:
            return ()
        found += part
        if len(part) < 100:
            break
    return found


def _get(url: str, token: str) -> Any:
    """JSON; None for a token that GitHub does not take, or that may not read this."""
    headers = [("Accept", "application/vnd.github+json"), ("User-Agent", "holdfast")]
    if token:
        headers.append(("Authorization", f"Bearer {token}"))
    answer = fetch(_WHO, url, "", b"", headers, (401, 403, 404))
    try:
        return None if answer is None else json.loads(answer)
    except (ValueError, RecursionError):
        raise Unavailable(f"{_WHO} answers with something that is no JSON") from None


def organization_id(base_url: str, name: str) -> int:
    """An organisation's, which stays when it is called otherwise. Blocks. Raises InvalidArgument and Unavailable."""
    found = _get(f"{base_url}/orgs/{quote(name)}", "")
    if not isinstance(found, dict) or not isinstance(found.get("id"), int):
        raise InvalidArgument(
            "GitHub shows no organisation of this name to everybody: give organization_id, too", field="organization"
        )
    return int(found["id"])


async def _made(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    base_url = check_url(ctx.data["base_url"], "base_url").rstrip("/")
    name = ctx.data["organization"]
    found = ctx.data["organization_id"]
    if not found and before is not None and (before.organization, before.base_url) == (name, base_url):
        found = before.organization_id
    found = found or await ctx.compute(organization_id, base_url, name)
    params = (TokenParams() if before is None else before.params).changed(ctx.data)
    return Config(organization=name, organization_id=found, base_url=base_url, params=params)


def _shown(config: Config) -> dict[str, Any]:
    shown = {"organization": config.organization, "organization_id": config.organization_id}
    return {**shown, "base_url": f"{config.base_url}/", **config.params.shown()}


_SETTINGS = Settings(
    Config, _CONFIG, _made, _shown, help="The organisation, and where GitHub's API is.", asks_outside=True,
    stays=lambda config: {"organization": config.organization, "base_url": config.base_url},
)  # fmt: skip
