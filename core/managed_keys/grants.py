"""Decides who is an operator of a managed key, and which of a mount's `allowed_managed_keys` are grants."""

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
        access = AccessRequest(PATH + name, Operation.UPDATE, sudo=True, address=ctx.remote_address, now=ctx.now)
        decisions = [await self.policies.decide(txn, ceiling, access) for ceiling in caller.ceilings]
        acl = await self.policies.acl(txn, ROOT, caller.policies, caller.facts)
        decisions.append(await self.policies.apply(acl, access))
        return all(decision.allowed for decision in decisions)

    async def apply(
        self, ctx: HandlerContext, view: StorageView, mount: Mount, previous: Sequence[str]
    ) -> tuple[Mount, tuple[str, ...]]:
        """Return a mount with the grants that follow from writing its `allowed_managed_keys`, and warnings.

        previous: that setting before the request.

        Anyone who may tune the mount keeps or removes a grant. Only an operator creates one, by adding the name of a
        registered key. Repeating a name grants nothing, because clients send back what someone else has stored.
        """
        if not isinstance(view, View):  # there are no registrations outside a node
            return mount, ()
        txn = transaction_of(view)
        written = dict.fromkeys(mount.config.allowed_managed_keys)
        registrations = await read_registrations(txn, ctx.scope) if written else {}

        async def is_granted(name: str) -> bool:
            if name in previous:
                return registrations[name].uuid in mount.config.granted_managed_keys
            return await self.is_operator(ctx, txn, name)

        granted = {
            name: registrations[name].uuid for name in written if name in registrations and await is_granted(name)
        }
        config = msgspec.structs.replace(mount.config, granted_managed_keys=tuple(granted.values()))
        others = [name for name in written if name not in granted]
        warning = (
            f"allowed_managed_keys was stored, but does not grant {', '.join(others)}: register the key, remove the"
            f" name from the setting, and add it again with {OPERATOR_RULE}"
        )
        return msgspec.structs.replace(mount, config=config), (warning,) if registrations and others else ()
