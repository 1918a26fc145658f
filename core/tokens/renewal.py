"""Applies today's restrictions to a token that is being renewed: those of its token role, auth method or parent.

A renewal never gives a token more. It narrows the token where it can, and otherwise fails, so that the token ends with
its current TTL and its holder logs in again.
"""

from collections.abc import Mapping

import msgspec

from holdfast.core import versions
from holdfast.core.fairness.queue import Tenant
from holdfast.core.identity import cached_policies_of, identity_prefix, refresh_groups
from holdfast.core.logins.token_issue import bounds, initial_ttl
from holdfast.core.mounts.built_in import TOKEN_PATH, built_in_mounts, with_token_tuning
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, find_mount_table
from holdfast.core.outbound.caller import calling_for
from holdfast.core.plugin import HandlerContext, Login
from holdfast.core.plugin.forms import common
from holdfast.core.plugin.helpers import unchecked_accounts
from holdfast.core.plugin.helpers.imported import IMPORTED
from holdfast.core.plugin.internal.accounts import recorded_account_id
from holdfast.core.plugin.internal.hooks import NO_HOOKS, Hooks
from holdfast.core.plugin.internal.provider_accounts import PROVIDER_ACCOUNT, reported_account
from holdfast.core.policy_names import DEFAULT_POLICY
from holdfast.core.tokens import roles, store
from holdfast.core.tokens.ceilings import FindRestricting
from holdfast.core.tokens.entries import TokenEntry, smaller
from holdfast.core.tokens.roles import TokenRole
from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.transaction import Transaction

_VAULT_IGNORES_POLICY_CHANGES = frozenset(("approle", "aws", "azure", "jwt", "kubernetes", "oidc"))
"""The auth methods whose tokens Vault renews, with their original policies, after the role's policies have changed."""

_PROVIDER_CLOCK_SKEW_S = 300

_LOG_IN = "log in again"
_CREATE = "create a new token"


class Renewal:
    """The renewal of one token. All reads become preconditions.

    scope: the token's namespace. methods: the auth methods' hooks, by type.
    """

    def __init__(
        self,
        ctx: HandlerContext,
        tree: Transaction,
        scope: Scope,
        methods: Mapping[str, Hooks],
        find_restricting: FindRestricting,
    ) -> None:
        self._ctx = ctx
        self._tree = tree
        self._scope = scope
        self._methods = methods
        self._find_restricting = find_restricting
        self._tokens = tree.view(store.tokens_prefix(scope))

    async def restrict(self, entry: TokenEntry) -> TokenEntry:
        """Return a token's entry with the restrictions that apply now. Raises FailedPrecondition."""
        if not entry.renewable:
            raise FailedPrecondition("the token is not renewable: log in again, or create a renewable token")
        if entry.mount:
            entry = await self._apply_auth_method(entry)
        else:
            entry = await (self._apply_role(entry) if entry.role else self._apply_ancestors(entry))
            tuned = await with_token_tuning(self._ctx, self._tree.view(self._scope.shared()))
            entry = msgspec.structs.replace(entry, max_ttl_s=tuned.longest_ttl_s)
        if entry.longest_s(self._ctx.now) <= 0:
            raise FailedPrecondition("the token has reached its maximum TTL: log in again")
        return entry

    async def _apply_ancestors(self, entry: TokenEntry) -> TokenEntry:
        """Pass on the networks that an ancestor gained in its renewals. A role's token has the role's instead."""
        for ancestor in await store.load_ancestors(self._tokens, entry):
            entry = _narrow(entry, "the token's parent", _CREATE, networks=ancestor.bound_cidrs)
            if ancestor.role:
                break
        return entry

    async def _apply_role(self, entry: TokenEntry) -> TokenEntry:
        role = await roles.load(self._tokens, entry.role)
        if role is None:
            raise FailedPrecondition(f"the token role that created this token has been deleted: {_CREATE}")
        if not role.renewable:
            raise FailedPrecondition(f"the token role no longer allows renewals: {_CREATE}")
        if (name := role.find_disallowed(entry.policies)) is not None:
            raise FailedPrecondition(f"the token role no longer allows the policy {name!r}: {_CREATE}")
        if not await self._allows_entity(role, entry):
            raise FailedPrecondition(f"the token role no longer allows the token's entity alias: {_CREATE}")
        return _narrow(
            msgspec.structs.replace(entry, period_s=role.token_period),
            "the token role",
            _CREATE,
            networks=role.token_bound_cidrs,
            explicit_max_ttl_s=role.token_explicit_max_ttl,
            num_uses=role.token_num_uses,
        )

    async def _allows_entity(self, role: TokenRole, entry: TokenEntry) -> bool:
        """Return whether a role still allows the `entity_alias` that a token was created with, if any."""
        parent = None if entry.orphan else await store.entry_at(self._tokens, entry.parent)
        if not entry.entity_id or (parent is not None and parent.entity_id == entry.entity_id):
            return True
        try:
            subject = (await cached_policies_of(self._tree, self._scope, entry.entity_id)).subject
        except PermissionDenied:  # the token is unusable while its entity is disabled
            return True
        mounts = await built_in_mounts(self._tree.view(self._scope.shared()), self._scope)
        alias = subject.aliases.get(mounts[TOKEN_PATH].accessor)
        return alias is None or role.allows_alias(alias.name)

    async def _apply_auth_method(self, entry: TokenEntry) -> TokenEntry:
        """Give a login's token the limits and the `ttl_s` of a new login, and refresh its entity's external groups.

        The token is unchanged if its method has no renewal hook.
        """
        ctx = self._ctx
        if (current := await self._current_login(entry)) is None:
            return entry
        login, mount = current
        if mount.plugin is not None:  # it may have replaced its internal data, such as a refresh token
            entry = msgspec.structs.replace(entry, renewal_data=login.known)
        else:
            renewal_data = await self._count_from_upgrade(entry, login)
            renewal_data = unchecked_accounts.apply_limit(renewal_data, login, ctx.now, entry.expires)
            entry = _bind_account(msgspec.structs.replace(entry, renewal_data=renewal_data), login)
        if not await self._may_keep_policies(entry, login, mount):
            raise FailedPrecondition(f"the policies for this login have changed since the token was issued: {_LOG_IN}")
        facts = ctx.caller.facts if ctx.caller.entity_id == entry.entity_id else None
        may_have_groups = facts is None or facts.groups or facts.lapsed_groups
        if entry.entity_id and (login.groups or may_have_groups):
            identities = self._tree.view(identity_prefix(self._scope))
            await refresh_groups(identities, entry.entity_id, mount.accessor, login.groups)
        unlimited = msgspec.structs.replace(login, explicit_max_ttl_s=0)  # the token has its own
        ttl_s, _ = initial_ttl(unlimited, mount, ctx.longest_ttl_s, ctx.token_ttl_s)
        return _narrow(
            msgspec.structs.replace(entry, ttl_s=ttl_s, **bounds(login, mount, ctx.longest_ttl_s)),
            "the login",
            _LOG_IN,
            networks=login.bound_cidrs,
            explicit_max_ttl_s=login.explicit_max_ttl_s,
            num_uses=login.num_uses,
        )

    async def _count_from_upgrade(self, entry: TokenEntry, renewal: Login) -> dict[str, str]:
        """Return a token's `renewal_data`, marked as unchecked since the upgrade if its login predates such marks.

        That excludes an outage, a token that was renewed since, and an imported one, which may have arrived later.
        """
        data = entry.renewal_data
        if unchecked_accounts.WITHOUT_LOOKUP not in renewal.known:
            return data
        if unchecked_accounts.UNCHECKED_SINCE in data or IMPORTED in data:
            return data
        upgraded = await versions.find_upgrade_time(self._tree.view(versions.PREFIX), unchecked_accounts.FIRST_RELEASE)
        if upgraded is None or upgraded <= (entry.renewed or entry.created).timestamp():
            return data
        return {**data, unchecked_accounts.UNCHECKED_SINCE: str(int(upgraded))}

    async def _may_keep_policies(self, entry: TokenEntry, login: Login, mount: Mount) -> bool:
        """Return whether a token may keep its policies although a new login would get `login`'s.

        It may if they are equal. In Vault mode it also may where Vault allows it, if the login has only gained access.
        """
        current = {*login.policies, *(() if login.no_default_policy else (DEFAULT_POLICY,))}
        if not current.issuperset(entry.policies):
            return False
        added = current.difference(entry.policies)
        is_ignored_by_vault = mount.type in _VAULT_IGNORES_POLICY_CHANGES or added == {DEFAULT_POLICY}
        if added and not (self._ctx.vault_mode and is_ignored_by_vault):
            return False
        return await self._find_restricting(self._tree, self._scope, held=entry.policies, added=added) is None

    async def _current_login(self, entry: TokenEntry) -> tuple[Login, Mount] | None:
        ctx, scope = self._ctx, self._scope
        table = await find_mount_table(self._tree, scope)
        mount = None if table is None else table.by_uuid.get(entry.mount)
        if table is None or mount is None:
            return None
        hooks = self._methods.get(mount.type, NO_HOOKS)
        metadata = {**entry.metadata, **entry.renewal_data}
        if hooks.account_of_login is not None:
            account = await hooks.account_of_login(metadata, self._tree.view(mount.records(scope)))
            if account.id not in (None, recorded_account_id(entry.renewal_data)):
                raise FailedPrecondition(f"the user or role of this token was deleted and created again: {_LOG_IN}")
        if mount.plugin is not None:
            login = None if hooks.renew_login is None else await hooks.renew_login(ctx, entry)
        elif hooks.login_of_holder is not None:
            with calling_for(mount.uuid, Tenant(scope.path, table.path_by_uuid[mount.uuid])):
                login = await hooks.login_of_holder(ctx, metadata, self._tree.view(mount.records(scope)))
        elif hooks.login_now is not None:
            login = await hooks.login_now(metadata, self._tree.view(mount.records(scope)))
        else:
            return None
        if login is None:
            raise FailedPrecondition(f"the auth method no longer accepts the holder of this token: {_LOG_IN}")
        return login, mount


def _bind_account(entry: TokenEntry, renewal: Login) -> TokenEntry:
    """Give a token that has recorded no provider's account the one that has its name, unless that one is newer."""
    if PROVIDER_ACCOUNT in entry.renewal_data or (reported := reported_account(renewal.known)) is None:
        return entry
    if reported.created is not None and reported.created > entry.created.timestamp() + _PROVIDER_CLOCK_SKEW_S:
        raise FailedPrecondition(f"the account with this name was created after the token: {_LOG_IN}")
    renewal_data = {**entry.renewal_data, PROVIDER_ACCOUNT: renewal.known[PROVIDER_ACCOUNT]}
    return msgspec.structs.replace(entry, renewal_data=renewal_data)


def _narrow(
    entry: TokenEntry,
    source: str,
    remedy: str,
    *,
    networks: tuple[str, ...],
    explicit_max_ttl_s: int = 0,
    num_uses: int = 0,
) -> TokenEntry:
    """Return an entry that also obeys these limits. source, remedy: for the error if no network remains."""
    shared = common(entry.bound_cidrs, networks)
    if shared is None:
        raise FailedPrecondition(f"{source} is now bound to CIDRs that do not overlap the token's: {remedy}")
    return msgspec.structs.replace(
        entry,
        bound_cidrs=shared,
        explicit_max_ttl_s=smaller(entry.explicit_max_ttl_s, explicit_max_ttl_s),
        num_uses=smaller(entry.num_uses, num_uses),
    )
