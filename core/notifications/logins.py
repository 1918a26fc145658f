"""Decides whether a subscription's owner still has access.

A subscription outlives its owner's token only if that token came directly from a login, and the auth method can confirm
the login (`login_now`) and identify its account (`account_of_login`) from its own storage. Every other subscription
needs the token to be valid.

A loss is final because it cannot be undone in storage, not because someone noticed it: a user or role that is created
again has another ID than the subscription, and an alias that is moved back has another time.
"""

import enum
from collections.abc import Mapping
from datetime import datetime
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from holdfast.core.identity.provisional import find_entity
from holdfast.core.identity.records import Alias
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, find_mount_table, mount_table
from holdfast.core.notifications.owner_records import OwnerLogin
from holdfast.core.notifications.records import Subscription
from holdfast.core.plugin import Engine, LoginDenied
from holdfast.core.plugin.forms import contained
from holdfast.core.plugin.helpers import holder_credentials
from holdfast.core.plugin.helpers.imported import IMPORTED
from holdfast.core.plugin.internal.accounts import UNDATED, Account, recorded_account_id
from holdfast.core.plugin.internal.context import Caller
from holdfast.core.plugin.internal.hooks import NO_HOOKS, hooks_by_type
from holdfast.core.policy_names import DEFAULT_POLICY
from holdfast.core.tokens import global_store, store
from holdfast.core.tokens.entries import TokenEntry
from holdfast.core.tokens.revoked_prefixes import is_below
from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.transaction import Transaction

UNCONFIRMED = "permission denied: the token's user, role or alias was deleted or has changed: log in again"

OTHER_ADDRESS = (
    "permission denied: the token's user or role admits no login from this address, so the subscription would send"
    " nothing: set the URL from an address that it admits"
)

_NEWER_ACCOUNT = (
    "permission denied: the token is older than its user or role, which may be another with the same name: log in"
    " again. If that does not help, a clock was ahead when the user or role was created or deleted: delete it"
    " and create it again"
)

_UNKNOWN_ACCOUNT = Account(id="")


class Loss(enum.Enum):
    """Why an owner gets no messages."""

    TOKEN = "the owner's token has expired or was revoked"  # noqa: S105
    AUTH_METHOD = "the owner's auth method was disabled"
    ACCOUNT = "the owner's user or role was deleted"
    ALIAS = "the owner's entity or alias was deleted, or the alias was moved or renamed"
    LOGIN = "the owner's login would now be rejected, lack a policy or get another entity"
    ADDRESS = "the owner's user or role does not admit the address from which the URL was set"
    RIGHTS = (
        "the owner may see none of the selected types. Check its policies, its entity, the network rules and the"
        " namespace's lock"
    )

    @property
    def is_final(self) -> bool:
        """Whether only a new owner can end it."""
        return self not in (Loss.LOGIN, Loss.ADDRESS, Loss.RIGHTS)

    @property
    def text(self) -> str:
        """What happened, and what to do."""
        if self.is_final:
            return f"messages have ended: {self.value}. Delete the subscription, or set the URL to become its owner"
        return f"messages are suspended: {self.value}. Restore its access, or set the URL to become the owner"


class Confirmation(NamedTuple):
    """An owner whose login and token still count."""

    gained_policies: frozenset[str]
    """Those that a login would now have besides the token's."""
    expires: datetime


class OwnerLogins:
    """Repeats the checks of a token and its renewal that need neither the holder nor an external system."""

    def __init__(self, methods: Mapping[str, Engine]) -> None:
        self._methods = hooks_by_type(methods)

    async def find(self, txn: Transaction, caller: Caller) -> OwnerLogin | None:
        """Return the login that issued the caller's token or an ancestor, if its auth method can confirm it.

        Raises PermissionDenied if its user or role is newer than the token, and so is another one.
        """
        ancestors = await store.load_ancestors(txn.view(store.tokens_prefix(caller.scope)), caller.token)
        table = await find_mount_table(txn, caller.scope)
        for entry in (caller.token, *ancestors):
            if table is None or (mount := table.by_uuid.get(entry.mount)) is None or is_below(entry.path, "auth/token"):
                continue
            if self._methods.get(mount.type, NO_HOOKS).login_now is None:
                return None
            return await self._describe(txn, caller, entry, mount)
        return None

    async def confirm(
        self, txn: Transaction, scope: Scope, subscription: Subscription, now: datetime
    ) -> Confirmation | Loss:
        """Decide on the current state. scope: the namespace of the owner's token."""
        owner, login = subscription.owner, subscription.login
        table = None if login is None else await find_mount_table(txn, scope)
        mount = None if table is None or login is None else table.by_uuid.get(login.mount_uuid)
        needs_token = subscription.needs_token or (mount is not None and not self._identifies_accounts(mount))
        expires = await _find_expiry(txn, scope, owner.accessor, now) if needs_token else store.NEVER
        if expires is None:
            return Loss.TOKEN
        if login is None:
            return Confirmation(frozenset(), expires)
        if mount is None:
            return Loss.AUTH_METHOD
        account = await self._load_account(txn, scope, mount, login)
        if login.is_deleted or not _is_owners(account, login):
            return Loss.ACCOUNT
        if login.is_direct:
            alias = await _find_alias(txn, scope, owner.entity_id, mount)
            if alias is None or alias.assigned != login.alias_assigned:
                return Loss.ALIAS
            if account.alias and account.alias.lower() != alias.name.lower():
                return Loss.LOGIN
            if not contained(owner.remote_address, account.networks):
                return Loss.ADDRESS
        gained = await self._find_gained_policies(txn, scope, mount, login, owner.remote_address)
        return gained if isinstance(gained, Loss) else Confirmation(gained, expires)

    def _identifies_accounts(self, mount: Mount) -> bool:
        return self._methods.get(mount.type, NO_HOOKS).account_of_login is not None

    async def _describe(self, txn: Transaction, caller: Caller, entry: TokenEntry, mount: Mount) -> OwnerLogin:
        facts = {key: value for key, value in entry.renewal_data.items() if key not in holder_credentials.KEYS}
        login = OwnerLogin(
            mount_uuid=mount.uuid,
            metadata={**entry.metadata, **facts},
            policies=tuple(policy for policy in entry.policies if policy != DEFAULT_POLICY),
            is_direct=entry is caller.token and IMPORTED not in facts and self._identifies_accounts(mount),
        )
        account = await self._load_account(txn, caller.scope, mount, login)
        is_imported = IMPORTED in facts  # its role was then created by the import
        if account.id == "" and account.created > entry.created and not is_imported:
            raise PermissionDenied(_NEWER_ACCOUNT)
        alias = await _find_alias(txn, caller.scope, caller.entity_id, mount) if login.is_direct else None
        created = account.created if account.id == "" else UNSET
        return replace(login, account_created=created, alias_assigned=alias.assigned if alias else UNSET)

    async def _load_account(self, txn: Transaction, scope: Scope, mount: Mount, login: OwnerLogin) -> Account:
        load = self._methods.get(mount.type, NO_HOOKS).account_of_login
        return _UNKNOWN_ACCOUNT if load is None else await load(login.metadata, txn.view(mount.records(scope)))

    async def _find_gained_policies(
        self, txn: Transaction, scope: Scope, mount: Mount, login: OwnerLogin, address: str
    ) -> frozenset[str] | Loss:
        """Return a loss if the login would be rejected, or lack one of its policies."""
        hooks = self._methods.get(mount.type, NO_HOOKS)
        if hooks.login_now is None:
            return Loss.LOGIN
        try:
            current = await hooks.login_now(login.metadata, txn.view(mount.records(scope)))
        except LoginDenied, FailedPrecondition:  # the latter if the role has a setting that this node forbids
            return Loss.LOGIN
        if current is None or not set(current.policies).issuperset(login.policies):
            return Loss.LOGIN
        if login.is_direct and not contained(address, current.bound_cidrs):
            return Loss.ADDRESS
        return frozenset(current.policies) - {*login.policies, DEFAULT_POLICY}


def _is_owners(account: Account, login: OwnerLogin) -> bool:
    """Return whether an account is the one that logged in. Without IDs, the creation times decide."""
    if account.id != recorded_account_id(login.metadata):
        return False
    return bool(account.id) or account.created == (login.account_created or UNDATED)


async def _find_alias(txn: Transaction, scope: Scope, entity_id: str, mount: Mount) -> Alias | None:
    entity = await find_entity(txn, scope, entity_id)
    return next((one for one in (entity.aliases if entity else ()) if one.mount_accessor == mount.accessor), None)


async def _find_expiry(txn: Transaction, scope: Scope, accessor: str, now: datetime) -> datetime | None:
    """Return when a token or an ancestor expires, or None if it is not valid."""
    view = await global_store.find_store(txn, scope, accessor)
    mounted = (await mount_table(txn, scope)).auth_uuids
    token = await store.by_accessor(view, accessor, now=now, mounted=mounted)
    return None if token is None else await store.effective_expiration(view, token.entry, mounted)
