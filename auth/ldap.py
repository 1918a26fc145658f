"""The `ldap` auth method: users log in with their LDAP username and password (RFC 4511). The API is Vault's.

config            the LDAP server, and how to search it for users and groups (`Config`)
users/<name>      a user's additional policies and groups
groups/<name>     a group's policies
seen/<name>       a user's groups at the last login, used for token renewal

The password is sent to the LDAP server and never stored. An unknown user gets the same error as a wrong password.
The entity alias and the lockout use the entry's canonical name, whichever of its names the user typed.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common.ldap_config import (
    DIRECTORY,
    diagnose_directory,
    directory_from_request,
    directory_response,
    retained_parameters,
)
from holdfast.auth.common.ldap_renewal import account_facts, check_active, current_groups, record_groups
from holdfast.auth.common.ldap_search import Directory, Person, authenticate_user, canonical_name
from holdfast.auth.common.policy_mappings import (
    NAME,
    POLICIES,
    WITH_GROUPS,
    Entries,
    Entry,
    is_normalized,
    load,
    policies_of,
    requested_name,
)
from holdfast.auth.common.rejections import LoginRejected, check_network, login_handler
from holdfast.auth.common.settings import Settings
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    StorageView,
    Text,
)
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.forms import contained
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams

_REFUSED = "invalid username or password, or login is not allowed from this address"

_USER_ENTRY = "ldap_user_entry"
"""The key under which a login stores the user's canonical name (in `Login.known`).

The `users/` policy mapping of that name then applies too, even if the user logged in under another name.
"""

_CONFIG: Mapping[str, Field] = {**DIRECTORY, **TOKEN_FIELDS}
_LOGIN = {"password": Text("The user's password.", bytes_max=1024, required=True, secret=True)}


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The mount's configuration. params: the token parameters of all users."""

    format: int = 1
    directory: Directory
    params: TokenParams = TokenParams()


class LdapMethod:
    """The `ldap` auth method."""

    help = "Authenticate with an LDAP username and password."

    kind = "auth"

    type = "ldap"
    sole_routes = ("config", "groups", "groups/{name}", "users", "users/{name}")

    def paths(self) -> Sequence[PathSpec]:
        return (
            _SETTINGS.spec(),
            *Entries(
                "users", WITH_GROUPS, "Assign policies and groups to a user, in addition to the user's LDAP groups."
            ).paths(),
            *Entries("groups", POLICIES, "Assign policies to LDAP groups.").paths(),
            PathSpec(
                "login/{name}",
                {
                    Operation.UPDATE: OperationSpec(
                        login_handler(_REFUSED, _login),
                        "Log in and receive a token.",
                        _LOGIN,
                        alias=requested_name,
                        canonical_alias=_canonical_alias,
                        asks_outside=True,
                    )
                },
                "Log in with an LDAP username and password.",
                captures=NAME,
                unauthenticated=True,
            ),
        )

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """Re-evaluate a login for token renewal, with the user's current LDAP groups if the server can be searched."""
        name, config = metadata.get("username", ""), await _SETTINGS.find(view)
        groups = await current_groups(ctx, view, name, None if config is None else config.directory, metadata)
        if config is None or groups is None:
            return None
        login = await _login_of(view, config, name, groups, metadata)
        are_groups_inferred = await load(view, f"seen/{name}") is None  # see `imported_groups`
        return msgspec.structs.replace(login, groups=None) if are_groups_inferred else login

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report problems of the stored configuration."""
        if (config := await _SETTINGS.find(view)) is not None:
            for finding in diagnose_directory("config", config.directory):
                yield finding


async def _canonical_alias(ctx: HandlerContext, view: StorageView) -> str:
    """Return the user's canonical name, under which failed logins are counted for the lockout, or "" if it is unknown.

    The LDAP server is not queried if the login will be rejected anyway, because of its user name or client address.
    """
    name, config = requested_name(ctx), await _SETTINGS.find(view)
    if config is None or not config.directory.searches or not is_normalized(name):
        return ""
    if not contained(ctx.remote_address, config.params.token_bound_cidrs):
        return ""
    return await ctx.compute(canonical_name, config.directory, name)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = requested_name(ctx), await _SETTINGS.load(view)
    if not is_normalized(name):
        raise LoginRejected(
            "the username is not normalized: it has extra spaces, compatibility characters or control characters"
        )
    check_network(ctx, config.params)
    person: Person | None = await ctx.compute(authenticate_user, config.directory, name, ctx.data["password"])
    if person is None:
        raise LoginRejected("the LDAP server rejected the username or password")
    if person.problem:
        raise LoginRejected(person.problem)
    check_active(ctx, person)
    alias, known = person.alias.lower() or name, account_facts(person)
    if alias in person.names:
        known[_USER_ENTRY] = alias
    if config.directory.aliases_by_username:
        alias = name
    others = tuple(
        other_name for other_name in dict.fromkeys((person.alias, *person.names)) if other_name and other_name != alias
    )
    login = await _login_of(view, config, name, await record_groups(view, name, person), known)
    return msgspec.structs.replace(login, alias=alias, other_aliases=others, known=known)


async def _login_of(
    view: StorageView, config: Config, name: str, groups: Sequence[str], known: Mapping[str, str]
) -> Login:
    users = dict.fromkeys((name, known.get(_USER_ENTRY, name)))
    own = [await load(view, f"users/{user}") or Entry() for user in users]
    every = tuple(dict.fromkeys((*groups, *(group for entry in own for group in entry.groups))))
    policies = {*config.params.token_policies, *(policy for entry in own for policy in entry.policies)}
    policies |= await policies_of(view, every)
    login = config.params.login(name, display_name=name, metadata={"username": name}, case_insensitive=True)
    return msgspec.structs.replace(login, policies=tuple(sorted(policies)), groups=every)


def _config_response(config: Config) -> dict[str, Any]:
    return {**directory_response(config.directory), **config.params.to_response()}


async def _config_from_request(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:
    directory = await directory_from_request(view, ctx.data, None if before is None else before.directory)
    return Config(directory=directory, params=(TokenParams() if before is None else before.params).changed(ctx.data))


_SETTINGS = Settings(
    Config,
    _CONFIG,
    _config_from_request,
    _config_response,
    risks=lambda config: config.directory.risks(),
    help="Configure the LDAP server and the searches for users and groups.",
    stays=lambda config: retained_parameters(config.directory),
)
