"""A removal outlives whatever clients write, until the person is restored."""

from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from support.node.feature_levels import set_level
from support.node.removals import Company

from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.feature_level import FLOOR_LEVEL, NEWEST_LEVEL

type Write = Callable[[Company, dict[str, Any]], Awaitable[object]]


async def read_entity(company: Company, entity_id: str) -> dict[str, Any]:
    return await company.node.ask("read", f"identity/entity/id/{entity_id}")


async def logs_in(company: Company, name: str = "ann") -> bool:
    try:
        await company.log_in(name)
    except PermissionDenied:
        return False
    return True


async def list_attempts(company: Company) -> list[str]:
    items = (await company.node.ask("read", "sys/attention"))["items"]
    return [item["path"] for item in items if item["reason"] == "removed"]


async def enable(company: Company, entity: dict[str, Any]) -> None:
    await company.set_disabled(entity["id"], disabled=False)


async def delete_alias(company: Company, entity: dict[str, Any]) -> None:
    await company.node.ask("delete", f"identity/entity-alias/id/{entity['aliases'][0]['id']}")


async def rename_alias(company: Company, entity: dict[str, Any]) -> None:
    await company.node.ask("update", f"identity/entity-alias/id/{entity['aliases'][0]['id']}", {"name": "gone"})


async def delete_entity(company: Company, entity: dict[str, Any]) -> None:
    await company.node.ask("delete", f"identity/entity/id/{entity['id']}")


async def recreate_entity(company: Company, entity: dict[str, Any]) -> None:
    await delete_entity(company, entity)
    alias = {"name": "ann", "mount_accessor": entity["aliases"][0]["mount_accessor"]}
    await company.node.ask("update", "identity/entity-alias", alias)


async def merge(company: Company, entity: dict[str, Any]) -> None:
    other = (await company.node.ask("update", "identity/entity", {"disabled": True}))["id"]
    for source, target in ((entity["id"], other), (other, entity["id"])):
        with pytest.raises(FailedPrecondition, match="removed person"):
            await company.node.ask(
                "update", "identity/entity/merge", {"from_entity_ids": source, "to_entity_id": target}
            )


@pytest.mark.parametrize("write", [enable, delete_alias, rename_alias, delete_entity, recreate_entity, merge])
async def test_only_a_restore_lets_the_person_return(write: Write) -> None:
    company = await Company.create()
    ann = await company.hire("ann")
    entity = await read_entity(company, ann["entity_id"])
    await company.remove("ann")
    await write(company, entity)
    await company.add_user("ann")  # a write in place keeps the account
    assert not await logs_in(company)
    assert not await logs_in(company, "ANN")
    assert (await company.status(entity["id"]))["person"]["removed"]
    is_attempt = write in (enable, recreate_entity)
    assert await list_attempts(company) == [f"identity/entity/id/{entity['id']}"] * is_attempt

    assert not (await company.send("restore", "ann"))["person"]["removed"]
    assert await logs_in(company)
    assert not await company.accepts(ann["client_token"])
    assert await list_attempts(company) == []
    with pytest.raises(FailedPrecondition, match="not removed"):
        await company.send("restore", entity["id"])


@pytest.mark.parametrize("disabled", [False, True])
async def test_disabled_stays_as_it_was_written(disabled: bool) -> None:
    company = await Company.create()
    ann = (await company.hire("ann"))["entity_id"]
    await company.set_disabled(ann, disabled=disabled)
    for route, removed in (("start", True), ("restore", False)):
        await company.send(route, "ann")
        entity = await read_entity(company, ann)
        assert (entity["disabled"], entity["removed"]) == (disabled, removed)
        listed = await company.node.ask("list", "identity/entity/id")
        assert listed["key_info"][ann].get("removed", False) == removed
    assert await logs_in(company) != disabled


async def test_later_account_of_the_same_name_is_another_person() -> None:
    company = await Company.create()
    first = await company.hire("ann")
    await company.remove("ann")
    await company.node.ask("delete", "auth/userpass/users/ann")
    second = await company.hire("ann")
    assert second["entity_id"] != first["entity_id"]
    assert (await company.send("restore", "ann"))["person"]["id"] == first["entity_id"]
    assert (await company.send("start", "ann"))["person"]["id"] == second["entity_id"]


async def test_external_identity_stays_rejected_without_its_entity() -> None:
    company = await Company.create()
    node = company.node
    await node.ask("update", "auth/token/roles/as", {"allowed_entity_aliases": "*"})
    entity_id = (await node.auth("auth/token/create/as", {"entity_alias": "ann"}))["entity_id"]
    await company.remove(entity_id)
    await node.ask("delete", f"identity/entity/id/{entity_id}")
    with pytest.raises(PermissionDenied, match="removed"):
        await node.auth("auth/token/create/as", {"entity_alias": "Ann"})
    await node.auth("auth/token/create/as", {"entity_alias": "bob"})


async def test_raising_the_level_converts_only_the_removals_whose_entity_is_still_disabled() -> None:
    company = await Company.create()
    await set_level(company.node, FLOOR_LEVEL)
    ids = {name: (await company.hire(name))["entity_id"] for name in ("left", "returned", "restored", "suspended")}
    for name in ("left", "returned", "restored"):
        assert (await company.remove(name))["person"]["removed"]
        assert (await read_entity(company, ids[name]))["disabled"]
    await company.set_disabled(ids["returned"], disabled=False)
    await company.send("restore", "restored")
    await company.set_disabled(ids["suspended"], disabled=True)
    with pytest.raises(FailedPrecondition, match="feature level"):
        await company.send("start", "left", {"keep": "anything"})

    await set_level(company.node, NEWEST_LEVEL)
    await company.run_jobs()
    assert not (await read_entity(company, ids["left"]))["disabled"]
    await company.set_disabled(ids["returned"], disabled=True)
    company.restart_job()
    await company.run_jobs()
    for entity_id in ids.values():
        await company.set_disabled(entity_id, disabled=False)
    assert [name for name in ids if not await logs_in(company, name)] == ["left"]
