"""`ldap`: people log in with the name and password that a directory knows (RFC 4511). Names and meanings are Vault's.

config            where the directory is, and how people and groups are found in it (`Config`)
users/<name>      policies and groups of somebody, beside what the directory says
groups/<name>     policies of a group
seen/<name>       the groups that somebody was in at the last login, which renewals go by

The password goes to the directory and is kept nowhere. Who is not known is refused as who has a wrong password.
The entity alias and the lockout use the entry's canonical name, whichever of its names the user typed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common.http_client import trust_of
from holdfast.auth.common.ldap_search import Directory, Person, canonical_name, look_up, recognise
from holdfast.auth.common.policy_mappings import (
    NAME,
    POLICIES,
    WITH_GROUPS,
    Entries,
    Entry,
    is_plain,
    load,
    named,
    policies_of,
)
from holdfast.auth.common.rejections import Refused, check_network, logs_in
from holdfast.auth.common.settings import Settings
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    Integer,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import contained
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.proto.errors import InvalidArgument, Unavailable

_REFUSED = "the user name or the password is wrong, or may not be used from here"

_ACCOUNT, _USER_ENTRY, _HAS_PASSWORD = "ldap_account", "ldap_user_entry", "ldap_has_password"
"""What a token records for its renewals (`Login.known`): the canonical name, the name of another entry in `users/` that
applies, and whether the account had a password."""

_DIRECTORY: Mapping[str, Field] = {
    "url": Text(
        "ldaps://HOST, or ldap://HOST with starttls; several, separated by commas, are tried in turn.", required=True
    ),
    "starttls": Boolean("Whether a connection to ldap:// is encrypted before anything is said.", default=False),
    "certificate": Text("Whom to trust, in PEM; the system's authorities when empty.", bytes_max=64 * 1024),
    "binddn": Text("Who searches; nobody in particular when empty."),
    "bindpass": Text("Their password.", secret=True),
    "userdn": Text("Below which people are."),
    "userattr": Text(
        "The attribute that is the user name and the entity alias; it must be unique.",
        default="cn",
        pattern="[A-Za-z][A-Za-z0-9-]*",
        rule="an attribute",
    ),
    "userfilter": Text("What finds somebody, with {{.UserAttr}} and {{.Username}}.", bytes_max=4096),
    "discoverdn": Boolean("Whether people are searched for also without binddn.", default=False),
    "upndomain": Text("The domain of Active Directory, for logins as NAME@DOMAIN."),
    "groupdn": Text("Below which groups are; without it nobody is in one."),
    "groupfilter": Text("What finds somebody's groups, with {{.UserDN}} and {{.Username}}.", bytes_max=4096),
    "groupattr": Text(
        "The attribute that is a group's name.", default="cn", pattern="[A-Za-z][A-Za-z0-9-]*", rule="an attribute"
    ),
    "request_timeout": Duration("How long to wait for the directory; 20 s at most.", default=10),
    "max_page_size": Integer("Taken for Vault's clients: somebody's groups come in one page.", minimum=-1, default=0),
}
_REFUSED_SETTINGS = {
    "case_sensitive_names": "upper case counts as lower case in names",
    "insecure_tls": "whoever is between would learn every password",
}
DIRECTORY: Mapping[str, Field] = {
    **_DIRECTORY,
    **{name: Boolean(f"Must be false: {reason}.") for name, reason in _REFUSED_SETTINGS.items()},
}
_CONFIG: Mapping[str, Field] = {**DIRECTORY, **TOKEN_FIELDS}
_LOGIN = {"password": Text("The password.", bytes_max=1024, required=True, secret=True)}


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """directory: see `ldap_search.Directory`. params: of everybody's tokens."""

    format: int = 1
    directory: Directory
    params: TokenParams = TokenParams()


class LdapMethod:
    """See the module."""

    help = "Logins by name and password of a directory (LDAP)."

    kind = "auth"

    type = "ldap"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            _SETTINGS.spec(),
            *Entries("users", WITH_GROUPS, "Policies and groups beside what the directory says.").paths(),
            *Entries("groups", POLICIES, "What groups of the directory may do.").paths(),
            PathSpec(
                "login/{name}",
                {
                    Operation.UPDATE: OperationSpec(
                        logs_in(_REFUSED, _login),
                        "Log in.",
                        _LOGIN,
                        alias=named,
                        canonical_alias=_canonical_alias,
                        asks_outside=True,
                    )
                },
                "Logs somebody in.",
                captures=NAME,
                unauthenticated=True,
            ),
        )

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """See RenewsHolders: by the groups that the directory names now, as far as it can be asked."""
        name, config = metadata.get("username", ""), await _SETTINGS.find(view)
        groups = await groups_now(ctx, view, name, None if config is None else config.directory, metadata)
        return None if config is None or groups is None else await _login_of(view, config, name, groups, metadata)


async def _canonical_alias(ctx: HandlerContext, view: StorageView) -> str:
    """See OperationSpec.canonical_alias. The directory is not asked about a login that is rejected without it."""
    name, config = named(ctx), await _SETTINGS.find(view)
    if config is None or not config.directory.searches or not is_plain(name):
        return ""
    if not contained(ctx.remote_address, config.params.token_bound_cidrs):
        return ""
    return await ctx.compute(canonical_name, config.directory, name)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = named(ctx), await _SETTINGS.load(view)
    if not is_plain(name):
        raise Refused("the name is written in a way that only the directory takes for it")
    check_network(ctx, config.params)
    found: Person | None = await ctx.compute(recognise, config.directory, name, ctx.data["password"])
    if found is None:
        raise Refused("the directory knows nobody by this name and password")
    if found.problem:
        raise Refused(found.problem)
    check_active(ctx, found)
    alias, known = found.alias.lower() or name, account_facts(found)
    if alias in found.names:
        known[_USER_ENTRY] = alias
    others = tuple(one for one in dict.fromkeys((found.alias, *found.names)) if one and one != alias)
    login = await _login_of(view, config, name, await noted(view, name, found), known)
    return msgspec.structs.replace(login, alias=alias, other_aliases=others, known=known)


def account_facts(person: Person) -> dict[str, str]:
    """Return what a renewal compares with the directory."""
    facts = {_ACCOUNT: person.alias.lower(), _HAS_PASSWORD: "true" if person.has_password else ""}
    return {name: value for name, value in facts.items() if value}


def check_active(ctx: HandlerContext, person: Person) -> None:
    """Raise Refused for an account that is disabled or has expired."""
    if not _is_active(ctx, person):
        raise Refused("the directory marks the account as disabled or expired")


def _is_active(ctx: HandlerContext, person: Person) -> bool:
    return not person.disabled and (person.expires is None or ctx.now.timestamp() < person.expires)


async def noted(view: StorageView, name: str, found: Person) -> tuple[str, ...]:
    """The groups of somebody whom the directory knows, kept for renewals: in lower case, by which `groups/` has them,
    and as they are spelled there, by which identity groups may have them."""
    groups = tuple(sorted({one for group in found.groups for one in (group.lower(), group)}))
    if await load(view, f"seen/{name}") != (seen := Entry(groups=groups)):
        view.put(f"seen/{name}", msgspec.msgpack.encode(seen))
    return groups


async def groups_now(
    ctx: HandlerContext, view: StorageView, name: str, directory: Directory | None, known: Mapping[str, str]
) -> tuple[str, ...] | None:
    """Return the current groups of a token's holder, or those of the last login if the directory cannot be searched.

    Returns None if the account is gone, disabled or expired, has lost its password, or if the name now leads to another
    account. known: holds the `account_facts` of the login."""
    seen = await load(view, f"seen/{name}") if name else None
    if seen is None or directory is None or not directory.searches:
        return None if seen is None else seen.groups
    try:
        found: Person | None = await ctx.compute(look_up, directory, name)
    except Unavailable:
        return seen.groups
    if found is None or not _is_active(ctx, found):
        return None
    facts = account_facts(found)
    if any(fact in known and known[fact] != facts.get(fact) for fact in (_ACCOUNT, _HAS_PASSWORD)):
        return None
    return await noted(view, name, found)


async def _login_of(
    view: StorageView, config: Config, name: str, groups: Sequence[str], known: Mapping[str, str]
) -> Login:
    users = dict.fromkeys((name, known.get(_USER_ENTRY, name)))
    own = [await load(view, f"users/{user}") or Entry() for user in users]
    every = tuple(dict.fromkeys((*groups, *(group for entry in own for group in entry.groups))))
    policies = {*config.params.token_policies, *(policy for entry in own for policy in entry.policies)}
    policies |= await policies_of(view, every)
    login = config.params.login(name, display_name=name, metadata={"username": name})
    return msgspec.structs.replace(login, policies=tuple(sorted(policies)), groups=every)


def directory_stays(directory: Directory) -> dict[str, Any]:
    """What a request need not send again."""
    return {name: getattr(directory, name) for name in _DIRECTORY if name != "bindpass"}


def directory_shown(directory: Directory) -> dict[str, Any]:
    """As it is answered. Attributes have no case, and Vault's clients expect this one as Vault writes it."""
    return {**directory_stays(directory), "userattr": directory.userattr.lower(), "deny_null_bind": True}


def _shown(config: Config) -> dict[str, Any]:
    return {**directory_shown(config.directory), **config.params.shown()}


async def _made(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    directory = directory_of(ctx.data, None if before is None else before.directory)
    return Config(directory=directory, params=(TokenParams() if before is None else before.params).changed(ctx.data))


def directory_of(data: Mapping[str, Any], known: Directory | None) -> Directory:
    """The directory that a request describes. known: the one before. Raises InvalidArgument."""
    for name, reason in _REFUSED_SETTINGS.items():
        if data[name]:
            raise InvalidArgument(f"{name} cannot be true: {reason}", field=name)
    given: dict[str, Any] = {name: data[name] for name in _DIRECTORY}
    if data["binddn"] and not data["bindpass"]:
        if known is None or (known.binddn, known.url) != (data["binddn"], data["url"]):
            raise InvalidArgument("bindpass is missing: send it whenever url or binddn changes", field="bindpass")
        given["bindpass"] = known.bindpass  # who changes something else need not know it
    trust_of(data["certificate"], "certificate")
    directory = Directory(**given)
    directory.check()
    return directory


_SETTINGS = Settings(
    Config, _CONFIG, _made, _shown, help="Where the directory is, and how people and groups are found in it.",
    stays=lambda config: directory_stays(config.directory),
)  # fmt: skip
