"""A secret's own `max_versions` applies in Vault mode too, unless it was stored before feature level 9."""

import pytest
from support.node.core_node import CoreNode
from support.node.feature_levels import set_level

from holdfast.storage.feature_level import FeatureLevel


async def new_node() -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    await node.ask("update", "secret/config", {"max_versions": 5})
    await node.ask("update", "secret/data/db", {"data": {"value": "old"}})
    return node


async def write_and_list_versions(node: CoreNode, name: str = "secret/{}/db") -> list[str]:
    await node.ask("update", name.format("data"), {"data": {"value": "new"}})
    return list((await node.ask("read", name.format("metadata")))["versions"])


@pytest.mark.parametrize("operation", ["update", "patch"])
async def test_own_limit_overrides_a_higher_one_of_the_mount(operation: str) -> None:
    node = await new_node()
    await node.ask(operation, "secret/metadata/db", {"max_versions": 1})
    assert await write_and_list_versions(node) == ["2"]
    await node.ask(operation, "secret/metadata/db", {"max_versions": 0})
    assert await write_and_list_versions(node) == ["2", "3"]


async def test_upgrade_prunes_nothing_until_the_limit_is_written_again() -> None:
    node = await new_node()
    await set_level(node, FeatureLevel.V0_9)
    await node.ask("update", "secret/metadata/db", {"max_versions": 1})
    await set_level(node, FeatureLevel.V0_10)
    await node.ask("update", "secret/metadata/db", {"cas_required": False})
    assert await write_and_list_versions(node) == ["1", "2"]
    await node.ask("update", "secret/metadata/db", {"max_versions": 1})
    assert await write_and_list_versions(node) == ["3"]
