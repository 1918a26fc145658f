"""Decides who is an operator of a managed key, and which of a mount's `allowed_managed_keys` are grants."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import msgspec

from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import Mount
from holdfast.core.plugin import HandlerContext, Operation, StorageView
from holdfast.core.plugin.helpers.crypto.managed_keys import read_registrations
from holdfast.core.policy.acl import AccessRequest
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.tokens import ROOT_POLICY
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View, transaction_of

PATH = "sys/managed-keys/pkcs11/"

OPERATOR_RULE = f"a token of the root namespace with update and sudo on {PATH}<name> there"


@dataclass(frozen=True)
class Grants:
    """Applies the one rule for registering and granting keys, in every namespace."""

    policies: StoredPolicies

    async def is_operator(self, ctx: HandlerContext, txn: Transaction, name: str) -> bool:
        """Return whether the caller meets OPERATOR_RULE. Rights over a whole child namespace do not suffice."""
        caller = ctx.caller
        if not caller.scope.is_root:
            return False
        if ROOT_POLICY in caller.token_policies:
            return True
        acl = await self.policies.acl(txn, ROOT, caller.policies, caller.facts)
        access = AccessRequest(PATH + name, Operation.UPDATE, sudo=True, address=ctx.remote_address, now=ctx.now)
        return (await self.policies.ask(acl, acl.decide, access)).allowed

    async def apply(
        self, ctx: HandlerContext, view: StorageView, mount: Mount, written: Sequence[str]
    ) -> tuple[Mount, tuple[str, ...]]:
        """Return a mount with the grants that follow from writing its `allowed_managed_keys`, and warnings.

        Anyone who may tune the mount keeps or removes a grant. Only an operator adds one, for a registered key.
        """
        if not isinstance(view, View):  # there are no registrations outside a node
            return mount, ()
        txn = transaction_of(view)
        registrations = await read_registrations(txn, ctx.scope) if written else {}
        granted = [
            name
            for name in dict.fromkeys(written)
            if name in mount.config.granted_managed_keys
            or (name in registrations and await self.is_operator(ctx, txn, name))
        ]
        config = msgspec.structs.replace(mount.config, granted_managed_keys=tuple(granted))
        others = [name for name in written if name not in granted]
        warning = (
            f"allowed_managed_keys was stored, but does not grant {', '.join(others)}: register the key first, and"
            f" write the setting again with {OPERATOR_RULE}"
        )
        return msgspec.structs.replace(mount, config=config), (warning,) if registrations and others else ()
