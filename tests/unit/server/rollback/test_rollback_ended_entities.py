"""A rollback knows which tokens and leases have ended with an entity before the leader has revoked them."""

import pytest
from support.node.removals import Company

from holdfast.core.leases import store as leases
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin.names import scan
from holdfast.core.tokens import store
from holdfast.server.rollback.ended_entities import EndedEntities
from holdfast.storage.transaction import Transaction


@pytest.mark.parametrize("ending", ["deleted", "removed", "restored"])
async def test_tokens_children_and_leases_end_with_their_entity(ending: str) -> None:
    company = await Company.create()
    node = company.node
    await node.ask("update", "auth/token/roles/job", {"allowed_entity_aliases": "job"})
    ann, bob = await company.hire("ann"), await company.hire("bob")
    child = await node.auth("auth/token/create/job", {"entity_alias": "job"}, token=ann["client_token"])
    lease_ids = [await company.lease(one["client_token"]) for one in (ann, child, bob)]
    if ending == "deleted":
        await node.ask("delete", f"identity/entity/id/{ann['entity_id']}")
    else:
        await company.send("start", "ann")
    if ending == "restored":
        await company.send("restore", "ann")
        node.time += 1
        await company.log_in("ann")  # this token stays valid

    txn = Transaction(node.consensus, node.barrier)
    ended, view = await EndedEntities.load(txn), txn.view(store.tokens_prefix(ROOT))
    tokens = [await store.entry_at(view, token_hash) async for token_hash in scan(view, "id")]
    accessors = {one.accessor for one in tokens if await ended.covers_token(view, one)}
    assert accessors == {ann["accessor"], child["accessor"]}
    held = [await leases.load(txn.view(leases.LEASES_PREFIX), lease_id) for lease_id in lease_ids]
    assert [await ended.covers_lease(txn, one) for one in held] == [True, True, False]
