"""Re-applies the changes to tokens and leases that a failover left unreplicated.

They are written through the token and lease stores, which maintain the indexes.
"""

from __future__ import annotations

from collections.abc import Sequence

from holdfast.core.leases import entries as lease_entries
from holdfast.core.leases import store as leases
from holdfast.core.tokens import entries as token_entries
from holdfast.core.tokens import store as tokens
from holdfast.server.replication.unsent.change import CHANGED_AT_PRIMARY, Plan
from holdfast.server.replication.unsent.retained import Retained
from holdfast.storage.transaction import Transaction


async def plan_token(
    retained: Retained, store: str, token_hash: str, indexes: Sequence[str], txn: Transaction
) -> Plan | None:
    """Plan how to re-apply an unreplicated change to a token.

    store: the storage path of the namespace's tokens.
    indexes: the retained records that point to the token.
    """
    path = f"{store}/id/{token_hash}"
    record, present_record = retained.value(path), await txn.get(path)
    if record == present_record:
        return None
    present = None if present_record is None else token_entries.decode(present_record)
    renewed = present is not None and retained.since_promotion(present.renewed)
    if record is None:
        assert present is not None
        known = tokens.AuthenticatedToken(token_hash, present)
        conflict = "it was renewed at the primary, and may only have expired here" if renewed else ""
        return Plan("revoke", conflict, edit=lambda txn: tokens.revoke(txn.view(store), known))
    ours = token_entries.decode(record)
    plan = Plan("write", writes={index: retained.value(index) for index in indexes} | {path: record})
    if present is None:
        if not any(index.startswith(f"{store}/accessor/") for index in indexes):
            return None  # created before the fork, so the primary has revoked it
        if not retained.never_replicated(ours.created):
            plan.conflict = "the primary may have revoked it"
    elif renewed or ours.num_uses > present.num_uses:
        plan.conflict = CHANGED_AT_PRIMARY
    return plan


async def plan_lease(retained: Retained, lease_id: str, txn: Transaction) -> Plan | None:
    """Plan how to re-apply an unreplicated change to a lease.

    If the former primary deleted the lease, it already revoked the credential in the external system, so only the
    lease's records are removed.
    """
    record = retained.value(f"{leases.LEASES_PREFIX}/entry/{lease_id}")
    ours = None if record is None else lease_entries.decode(record)
    present = await leases.load(txn.view(leases.LEASES_PREFIX), lease_id)
    held = lease_entries.LeaseState.HELD
    if ours == present or (ours is not None and present is not None and present.state is not held):
        return None

    async def edit(txn: Transaction) -> None:
        view = txn.view(leases.LEASES_PREFIX)
        if present is not None:
            leases.remove(view, present)
        if ours is not None:
            leases.add(view, ours)

    if ours is None or ours.state is not held:
        return Plan("revoke", edit=edit)
    renewed = present is not None and retained.since_promotion(present.renewed)
    return Plan("write", CHANGED_AT_PRIMARY if renewed else "", edit=edit)
