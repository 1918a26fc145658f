"""`sys/attention` names the RSA versions that another key has too."""

import re
from unittest import mock

import pytest
from support.node.attention import attention_items, edit_mount
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.pytest_plugins.cheap_secrets import keys_made_before

from holdfast.common.number_ranges import format_ranges
from holdfast.core.attention import engine
from holdfast.engines.transit import TransitEngine, duplicates
from holdfast.proto.errors import InvalidArgument

RSA = {"type": "rsa-2048"}
BOTH = {"transit/keys/a": "2", "transit/keys/b": "2"}


async def twins() -> CoreNode:
    """Return a node whose keys a and b differ in version 1, and are equal in version 2."""
    node = await mounted_node(TransitEngine(), {"keys/first": RSA, "keys/a": RSA, "keys/b": RSA, "keys/aes": {}})
    await node.ask("delete", "transit/versions/first")
    with keys_made_before(different=1):
        for name in "ab":
            await node.ask("update", f"transit/keys/{name}/rotate")
    async with edit_mount(node, "transit/") as view:
        view.delete("deleted/first")  # it only took the key pair that both rotations get
    return node


async def reported(node: CoreNode, **more: str) -> dict[str, str]:
    return {
        item["path"]: re.search(r"of version (.*) \(", item["detail"])[1]
        for item in await attention_items(node, **more)
        if item["reason"] == "duplicate"
    }


async def test_equal_versions_are_reported_by_one_comparison_for_all_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await twins()
    assert await reported(node) == BOTH
    for records_max in range(3, 9):
        monkeypatch.setattr(engine, "RECORDS_MAX", records_max)
        with mock.patch.object(duplicates, "read_briefly", wraps=duplicates.read_briefly) as read:
            assert await reported(node) == BOTH
        assert read.call_count == 3


@pytest.mark.parametrize(
    "steps",
    [
        [("update", "keys/a/rotate", {}), ("update", "keys/a/config", {"min_decryption_version": 3})],
        [("update", "versions/a/2", {"enabled": False})],
        [("update", "keys/a/config", {"duplicates_dismissed_through": 2})],
    ],
    ids=["retired", "disabled", "dismissed"],
)
async def test_resolving_one_key_does_not_hide_the_other(steps: list) -> None:
    node = await twins()
    for operation, path, data in steps:
        await node.ask(operation, f"transit/{path}", data)
    assert await reported(node) == {"transit/keys/b": "2"}


async def test_soft_deleted_key_is_reported_with_the_other() -> None:
    node = await twins()
    await node.ask("delete", "transit/versions/a")
    assert await reported(node) == {"transit/deleted/a": "2", "transit/keys/b": "2"}


async def test_dismissal_covers_no_later_version_and_can_be_undone() -> None:
    node = await twins()
    with pytest.raises(InvalidArgument, match="greater than the latest version"):
        await node.ask("update", "transit/keys/a/config", {"duplicates_dismissed_through": 3})
    for through in (2, 1, 2, 0):
        await node.ask("update", "transit/keys/a/config", {"duplicates_dismissed_through": through})
        key = await node.ask("update", "transit/keys/a/config", {"deletion_allowed": True})
        assert key.get("duplicates_dismissed_through", 0) == through
        assert ("transit/keys/a" in await reported(node)) == (through < 2)


async def test_imported_public_key_is_no_duplicate() -> None:
    node = await mounted_node(TransitEngine(), {"keys/a": RSA})
    public = (await node.ask("read", "transit/keys/a"))["keys"]["1"]["public_key"]
    await node.ask("update", "transit/keys/b/import", RSA | {"public_key": public})
    assert await attention_items(node) == []


async def test_namespace_learns_nothing_of_equal_keys_outside_it() -> None:
    node = await twins()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/mounts/transit", {"type": "transit"})
    with keys_made_before(different=1):
        await node.ask("update", "team/transit/keys/x", RSA)
        assert await reported(node, namespace="team") == {}
        await node.ask("update", "team/transit/keys/y", RSA)
    assert await reported(node, namespace="team") == {"transit/keys/x": "1", "transit/keys/y": "1"}
    assert await reported(node) == BOTH | {"team/transit/keys/x": "1", "team/transit/keys/y": "1"}


async def test_damaged_key_hides_no_duplicate() -> None:
    node = await twins()
    async with edit_mount(node, "transit/") as view:
        view.put("deleted/damaged", b"\xc1")
    assert await reported(node) == BOTH


async def test_incomplete_comparison_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await twins()
    monkeypatch.setattr(duplicates, "KEYS_MAX", 1)
    assert [item["reason"] for item in await attention_items(node)] == ["unchecked"]


def test_consecutive_versions_are_named_as_a_range() -> None:
    assert format_ranges([7, 3, 2, 4, 10, 9]) == "2-4, 7, 9-10"
