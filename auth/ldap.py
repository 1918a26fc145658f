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

from holdfast.auth.common.ldap_config import DIRECTORY, directory_of, directory_shown, directory_stays
from holdfast.auth.common.ldap_renewal import account_facts, check_active, groups_now, noted
from holdfast.auth.common.ldap_search import Directory, Person, canonical_name, recognise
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
    Field,
    HandlerContext,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import contained
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams

_REFUSED = "the user name or the password is wrong, or may not be used from here"

_USER_ENTRY = "ldap_user_entry"
"""A key of `Login.known`: the name of another entry in `users/` that applies to the token."""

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


def _shown(config: Config) -> dict[str, Any]:
    return {**directory_shown(config.directory), **config.params.shown()}


async def _made(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    directory = directory_of(ctx.data, None if before is None else before.directory)
    return Config(directory=directory, params=(TokenParams() if before is None else before.params).changed(ctx.data))


_SETTINGS = Settings(
    Config, _CONFIG, _made, _shown, help="Where the directory is, and how people and groups are found in it.",
    stays=lambda config: directory_stays(config.directory),
)  # fmt: skip
