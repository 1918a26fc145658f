"""Removing a mount spares protected objects, and moving or upgrading one does not make its secrets look deleted."""

import pytest
from support.node.core_node import CoreNode

from holdfast.engines.kv import KvEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import MOUNT_GONE, FailedPrecondition, NotFound

KV = {"type": "kv", "options": {"version": "2"}}


async def team() -> CoreNode:
    node = await CoreNode(engines=[KvEngine(), TransitEngine()]).bootstrap()
    await node.ask("update", "sys/namespaces/team")
    return node


async def move(node: CoreNode, source: str, target: str) -> None:
    await node.ask("update", "team/sys/remount", {"from": source, "to": target})


async def looks_deleted(node: CoreNode, path: str, operation: str = "read") -> bool:
    with pytest.raises((NotFound, FailedPrecondition)) as error:
        await node.ask(operation, f"team/{path}")
    assert error.type is NotFound or error.value.details == MOUNT_GONE
    return error.type is NotFound


@pytest.mark.parametrize("local", [False, True])
@pytest.mark.parametrize(
    ("mount", "settings", "creation"),
    [
        (KV, ("config", {"recovery_window": "168h", "purge_protection": True}), ("data/a", {"data": {"a": "b"}})),
        ({"type": "transit"}, ("config/recovery", {"purge_protection": True}), ("keys/a", {})),
    ],
)
async def test_protected_objects_keep_their_mount_and_namespace(mount, settings, creation, local) -> None:
    node = await team()
    for name, writes in (("empty", [settings]), ("ordinary", [creation]), ("protected", [settings, creation])):
        await node.ask("update", f"team/sys/mounts/{name}", mount | {"local": local})
        for path, data in writes:
            await node.ask("update", f"team/{name}/{path}", data)
    await node.ask("delete", "team/sys/mounts/empty")
    await node.ask("delete", "team/sys/mounts/ordinary")
    for path in ("team/sys/mounts/protected", "sys/namespaces/team"):
        with pytest.raises(FailedPrecondition, match="purge protection"):
            await node.ask("delete", path)
    assert await node.ask("read", f"team/protected/{creation[0]}")


async def test_old_paths_of_a_moved_mount_do_not_look_deleted_until_they_are_released() -> None:
    node = await team()
    await node.ask("update", "team/sys/mounts/a/kv", KV)
    for source, target in (("a/kv", "b"), ("b", "c"), ("c", "d"), ("d", "e"), ("e", "d")):
        await move(node, source, target)
    assert not any([await looks_deleted(node, f"{old}/data/x") for old in ("a/kv", "b", "c", "e")])
    assert not await looks_deleted(node, "b/metadata", "list")
    assert all([await looks_deleted(node, path) for path in ("d/data/x", "d/x", "a/kv2/data/x", "a/data/x")])

    await node.ask("delete", "team/sys/mounts/b")
    await node.ask("update", "team/sys/mounts/c", KV)
    await node.ask("delete", "team/sys/mounts/c")
    assert [await looks_deleted(node, f"{old}/data/x") for old in ("b", "c", "e")] == [True, True, False]

    await node.ask("delete", "team/sys/mounts/d")
    assert await looks_deleted(node, "e/data/x")


async def test_unversioned_paths_of_an_upgraded_mount_do_not_look_deleted() -> None:
    node = await team()
    await node.ask("update", "team/sys/mounts/old", {"type": "kv", "options": {"version": "1"}})
    await node.ask("update", "team/sys/mounts/old/tune", {"options": {"version": "2"}})
    assert not await looks_deleted(node, "old/x")
    assert await looks_deleted(node, "old/data/x")
