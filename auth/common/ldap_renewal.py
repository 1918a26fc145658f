"""Checks an LDAP account at login and token renewal, for the `ldap` and `kerberos` auth methods."""

from collections.abc import Awaitable, Callable, Mapping

from holdfast.auth.common.ldap_search import Directory, Person, look_up
from holdfast.auth.common.policy_mappings import last_groups, save_seen
from holdfast.auth.common.rejections import LoginRejected
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.plugin import (
    HandlerContext,
    Login,
    StorageView,
)
from holdfast.core.plugin.helpers.unchecked_accounts import mark_unchecked

_ACCOUNT, _HAS_PASSWORD = "ldap_account", "ldap_has_password"
"""Keys of `Login.known`, recorded for renewal: the canonical name, and whether the account had a password."""

_LAST_GROUPS = Fallback("config", "renewals use the last known groups, and do not check the account")


def account_facts(person: Person) -> dict[str, str]:
    """Return the account properties to record at login, which a token renewal compares with the LDAP directory."""
    facts = {_ACCOUNT: person.alias.lower(), _HAS_PASSWORD: "true" if person.has_password else ""}
    return {name: value for name, value in facts.items() if value}


def check_active(ctx: HandlerContext, person: Person) -> None:
    """Raise LoginRejected for an account that is disabled or has expired."""
    if not _is_active(ctx, person):
        raise LoginRejected("the directory marks the account as disabled or expired")


def _is_active(ctx: HandlerContext, person: Person) -> bool:
    return not person.disabled and (person.expires is None or ctx.now.timestamp() < person.expires)


async def record_groups(
    view: StorageView, name: str, found: Person, *, case_sensitive: bool = False
) -> tuple[str, ...]:
    """Store a user's groups for renewals and return them, both in lower case (for `groups/`) and in the directory's
    spelling (for identity group aliases). case_sensitive: only in the latter.
    """
    spellings = {spelling for group in found.groups for spelling in (group if case_sensitive else group.lower(), group)}
    groups = tuple(sorted(spellings))
    await save_seen(view, name, groups)
    return groups


async def renew_login(
    ctx: HandlerContext,
    view: StorageView,
    name: str,
    directory: Directory | None,
    renewal_data: Mapping[str, str],
    build_login: Callable[[tuple[str, ...]], Awaitable[Login]],
) -> Login | None:
    """Return the login of a token's holder with their current groups. If the directory is unreachable or the
    configuration allows no search, it has the last known groups, and is marked as unchecked.

    Returns None if the account is gone, disabled or expired, has lost its password, or if the name now leads to another
    account. renewal_data: holds the `account_facts` of the login."""
    known_groups = await last_groups(view, name, renewal_data)
    if known_groups is None:
        return None
    if directory is not None and directory.searches:
        with _LAST_GROUPS.if_unreachable():
            groups = await _search_groups(ctx, view, name, directory, renewal_data)
            return None if groups is None else await build_login(groups)
    return mark_unchecked(await build_login(known_groups), ctx.now)


async def _search_groups(
    ctx: HandlerContext, view: StorageView, name: str, directory: Directory, renewal_data: Mapping[str, str]
) -> tuple[str, ...] | None:
    person = await ctx.compute(look_up, directory, name)
    if person is None or not _is_active(ctx, person):
        return None
    facts = account_facts(person)
    if any(fact in renewal_data and renewal_data[fact] != facts.get(fact) for fact in (_ACCOUNT, _HAS_PASSWORD)):
        return None
    return await record_groups(view, name, person, case_sensitive=directory.case_sensitive_names)
