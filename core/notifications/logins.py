"""Decides whether a subscription's owner still has access.

A subscription outlives its owner's token only if that token came directly from a login, and the auth method can confirm
the login from its own storage (`login_now`). Every other subscription needs the token to be valid.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import find_mount_table, mount_table
from holdfast.core.notifications.owner_records import OwnerLogin
from holdfast.core.notifications.records import Subscription
from holdfast.core.plugin import Engine
from holdfast.core.plugin.forms import contained
from holdfast.core.plugin.helpers import holder_credentials
from holdfast.core.plugin.helpers.imported import IMPORTED
from holdfast.core.plugin.internal.context import Caller
from holdfast.core.plugin.internal.hooks import NO_HOOKS, hooks_by_type
from holdfast.core.policy.names import DEFAULT_POLICY
from holdfast.core.tokens import global_store, store
from holdfast.core.tokens.revoked_prefixes import is_below
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.transaction import Transaction


class OwnerLogins:
    """Repeats the checks of a token and its renewal that need neither the holder nor an external system."""

    def __init__(self, methods: Mapping[str, Engine]) -> None:
        self._methods = hooks_by_type(methods)

    async def find(self, txn: Transaction, caller: Caller) -> OwnerLogin | None:
        """Return the login that issued the caller's token or an ancestor, if its auth method can confirm it."""
        ancestors = await store.load_ancestors(txn.view(store.tokens_prefix(caller.scope)), caller.token)
        table = await find_mount_table(txn, caller.scope)
        for entry in (caller.token, *ancestors):
            if table is None or (mount := table.by_uuid.get(entry.mount)) is None or is_below(entry.path, "auth/token"):
                continue
            if self._methods.get(mount.type, NO_HOOKS).login_now is None:
                return None
            facts = {key: value for key, value in entry.renewal_data.items() if key not in holder_credentials.KEYS}
            return OwnerLogin(
                mount_uuid=mount.uuid,
                metadata={**entry.metadata, **facts},
                policies=tuple(policy for policy in entry.policies if policy != DEFAULT_POLICY),
                is_direct=entry is caller.token and IMPORTED not in facts,
            )
        return None

    async def confirm(
        self, txn: Transaction, scope: Scope, subscription: Subscription, now: datetime
    ) -> frozenset[str] | None:
        """Return the policies that the owner's login has gained, or None if the owner has lost access.

        scope: the namespace of the owner's token.
        """
        if subscription.needs_token and not await _is_valid(txn, scope, subscription.owner.accessor, now):
            return None
        if (login := subscription.login) is None:
            return frozenset()
        table = await find_mount_table(txn, scope)
        if table is None or (mount := table.by_uuid.get(login.mount_uuid)) is None:
            return None
        if (login_now := self._methods.get(mount.type, NO_HOOKS).login_now) is None:
            return None
        try:
            current = await login_now(login.metadata, txn.view(mount.records(scope)))
        except FailedPrecondition:  # the role has a setting that this node forbids
            return None
        if current is None or not set(current.policies).issuperset(login.policies):
            return None
        if login.is_direct and not contained(subscription.owner.remote_address, current.bound_cidrs):
            return None
        return frozenset(current.policies) - {*login.policies, DEFAULT_POLICY}


async def _is_valid(txn: Transaction, scope: Scope, accessor: str, now: datetime) -> bool:
    view = await global_store.find_store(txn, scope, accessor)
    mounted = (await mount_table(txn, scope)).auth_uuids
    return await store.by_accessor(view, accessor, now=now, mounted=mounted) is not None
