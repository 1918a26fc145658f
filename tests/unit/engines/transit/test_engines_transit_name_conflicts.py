"""A live and a deleted key with one name are reported, retained, and repaired without losing either."""

import pytest
from support.clients.azure_in_process import Azure
from support.node.attention import attention_items, edit_mount
from support.node.core_node import CoreNode
from support.node.engines import mounted_node

from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, PermissionDenied

WEEK_S = 7 * 86_400


async def hmac(node: CoreNode, name: str) -> str:
    return str((await node.ask("update", f"transit/hmac/{name}", {"input": "aGk="}))["hmac"])


async def conflict(*, protected: bool = True) -> tuple[CoreNode, str, str]:
    """Store two keys named x, as 0.5.0 could. Return the node and the HMACs of the deleted and the live key."""
    settings = {"days": 7, "purge_protection": protected}
    node = await mounted_node(TransitEngine(), {"config/recovery": settings, "versions/x": {}})
    deleted = await hmac(node, "x")
    await node.ask("delete", "transit/versions/x")
    await node.ask("update", "transit/versions/new")
    async with edit_mount(node, "transit/") as view:
        view.put("keys/x", await view.get("keys/new") or b"")
        view.delete("keys/new")
    return node, deleted, await hmac(node, "x")


@pytest.mark.parametrize(("parameter", "names"), [("rename_live", "xy"), ("rename_deleted", "yx")])
async def test_both_keys_survive_the_recovery_window_and_the_repair(parameter: str, names: str) -> None:
    node, deleted, live = await conflict()
    for _ in range(2):
        await node.jobs.run_periodic(WEEK_S + 1)
    assert [item["reason"] for item in await attention_items(node)] == ["name_conflict"]
    with pytest.raises(AlreadyExists, match=parameter):
        await node.ask("update", "transit/recover/x")
    await node.ask("update", "transit/recover-both/x", {parameter: "y"})
    await node.jobs.run_periodic(WEEK_S + 1)
    assert [await hmac(node, name) for name in names] == [deleted, live]
    assert await attention_items(node) == []


async def test_deleting_the_live_key_restarts_the_recovery_window() -> None:
    node, deleted, _ = await conflict(protected=False)
    await node.jobs.run_periodic(WEEK_S - 60)
    await node.ask("update", "transit/keys/x/config", {"deletion_allowed": True})
    await node.ask("delete", "transit/keys/x")
    await node.jobs.run_periodic(3600)
    await node.ask("update", "transit/recover/x")
    assert await hmac(node, "x") == deleted


async def test_renamed_key_shares_no_material_with_its_backup() -> None:
    node, _, live = await conflict(protected=False)
    backup = await node.ask("read", "transit/sealed-backup/x")
    await node.ask("update", "transit/recover-both/x", {"rename_live": "y"})
    for _ in range(2):
        await node.ask("delete", "transit/versions/x")
        await node.ask("delete", "transit/deleted/x")
        assert await hmac(node, "y") == live
        await node.ask("update", "transit/sealed-restore", backup)


async def test_rename_needs_sudo_a_free_name_and_a_conflict() -> None:
    node, _, _ = await conflict()
    request = "update", "transit/recover-both/x", {"rename_deleted": "y"}
    for rules in ({"transit/*": ["update"]}, {"transit/recover-both/x": ["update", "sudo"]}):
        with pytest.raises(PermissionDenied):
            await node.ask(*request, token=await Azure(node).token(rules))
    for operation in ("update", "delete"):
        await node.ask(operation, "transit/versions/y")
        with pytest.raises(AlreadyExists):
            await node.ask(*request)
    with pytest.raises(FailedPrecondition, match="no live key"):
        await node.ask("update", "transit/recover-both/y", {"rename_deleted": "z"})
