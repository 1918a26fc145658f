"""Deleting an entity ends its tokens and leases, and a removal still finds it."""

import pytest
from support.node.removals import Company

from holdfast.core.identity.deleted_entities import RETENTION
from holdfast.proto.errors import NotFound, PermissionDenied


async def list_accessors(company: Company) -> set[str]:
    return set((await company.node.ask("list", "auth/token/accessors"))["keys"])


@pytest.mark.parametrize("route", ["id", "batch-delete"])
async def test_deletion_ends_tokens_and_leases_but_a_merge_does_not(route: str) -> None:
    company = await Company.create()
    node = company.node
    await node.ask("update", "sys/auth/other", {"type": "userpass"})
    await company.run_jobs()
    ann, bob = await company.hire("ann"), await company.hire("bob")
    lee = await company.hire("lee", "other", {"token_type": "batch"})
    leases = [await company.lease(one["client_token"]) for one in (ann, lee, bob)]
    merge = {"to_entity_id": ann["entity_id"], "from_entity_ids": [lee["entity_id"]]}
    await node.ask("update", "identity/entity/merge", merge)
    await company.run_jobs()
    assert all([await company.has_lease(lease) for lease in leases])

    if route == "id":
        await node.ask("delete", f"identity/entity/id/{ann['entity_id']}")
    else:
        await node.ask("update", "identity/entity/batch-delete", {"entity_ids": [ann["entity_id"]]})
    await company.run_jobs()
    assert [await company.has_lease(lease) for lease in leases] == [False, False, True]
    assert {ann["accessor"], bob["accessor"]} & await list_accessors(company) == {bob["accessor"]}


async def test_removal_finds_a_recently_deleted_entity_and_outlasts_its_record() -> None:
    company = await Company.create()
    node = company.node
    ann, bob = await company.hire("ann"), await company.hire("bob")
    orphan = await node.token_by("auth/token/create-orphan", token=ann["client_token"])
    await node.ask("update", "identity/entity/batch-delete", {"entity_ids": [ann["entity_id"], bob["entity_id"]]})

    status = await company.remove("ann", {"revoke_created": True})
    assert (status["state"], status["person"]["deleted"]) == ("complete", True)
    assert not await company.accepts(orphan)

    node.jobs.advance(RETENTION.total_seconds() + 1)
    company.restart_job()
    await company.run_jobs()
    with pytest.raises(NotFound):
        await company.send("start", "bob")
    with pytest.raises(PermissionDenied):
        await company.log_in("ann")
    await company.send("restore", "ann")
    await company.log_in("ann")
