"""Checks an LDAP account at login and token renewal, for the `ldap` and `kerberos` auth methods."""

from collections.abc import Awaitable, Callable, Mapping

import msgspec

from holdfast.auth.common import observations
from holdfast.auth.common.ldap_search import Directory, Person, look_up
from holdfast.auth.common.policy_mappings import last_groups, save_seen
from holdfast.auth.common.rejections import LoginRejected
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.plugin import (
    HandlerContext,
    Login,
    StorageView,
)
from holdfast.core.plugin.helpers.unchecked_accounts import mark_unchecked, mark_without_lookup
from holdfast.core.plugin.internal.provider_accounts import ProviderAccount, account_fact, reported_account

_ACCOUNT, _HAS_PASSWORD = "ldap_account", "ldap_has_password"
"""Keys of `Login.known`, recorded for renewal: the canonical name, and whether the account had a password."""

_LAST_GROUPS = Fallback("config", "renewals use the last known groups, and do not check the account")


def account_facts(person: Person) -> dict[str, str]:
    """Return the account properties to record at login, which a token renewal compares with the LDAP directory."""
    facts = {_ACCOUNT: person.alias.lower(), _HAS_PASSWORD: "true" if person.has_password else ""}
    return {name: value for name, value in facts.items() if value} | account_fact(person.account)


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
    if found.account is not None:
        await observations.put(view, f"ids/{name}", msgspec.json.encode(found.account.account))
    return groups


async def last_own_groups(view: StorageView, name: str, renewal_data: Mapping[str, str]) -> tuple[str, ...] | None:
    """Return the last known groups of a token's holder. None if there are none, or another account now has the name."""
    if (own := reported_account(renewal_data)) is not None:
        latest = await observations.get(view, f"ids/{name}")
        if latest is not None and own.account.is_other_than(msgspec.json.decode(latest, type=ProviderAccount)):
            return None
    return await last_groups(view, name, renewal_data)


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
    known_groups = await last_own_groups(view, name, renewal_data)
    if known_groups is None:
        return None
    if directory is None or not directory.searches:
        return mark_without_lookup(await build_login(known_groups), ctx.now)
    with _LAST_GROUPS.if_unreachable():
        person = await ctx.compute(look_up, directory, name)
        if person is None or not _is_active(ctx, person) or not _is_holder(person, renewal_data):
            return None
        groups = await record_groups(view, name, person, case_sensitive=directory.case_sensitive_names)
        return msgspec.structs.replace(await build_login(groups), known=account_fact(person.account))
    return mark_unchecked(await build_login(known_groups), ctx.now)


def _is_holder(person: Person, renewal_data: Mapping[str, str]) -> bool:
    """Return whether an entry is the one that logged in. If its ID has changed or is hidden, a new login must tell."""
    own = reported_account(renewal_data)
    if own is not None and (person.account is None or person.account.account.id != own.account.id):
        return False
    facts = account_facts(person)
    return all(renewal_data[fact] == facts.get(fact) for fact in (_ACCOUNT, _HAS_PASSWORD) if fact in renewal_data)
