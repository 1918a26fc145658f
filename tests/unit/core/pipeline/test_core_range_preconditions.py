"""The listings of a write are preconditions, without slowing down or starving the writes to a busy folder."""

import asyncio
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.sample_plugins.folder_engine import FolderEngine

from holdfast.cluster.raft import admission
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument
from holdfast.storage import folder_cache


async def node_with(engine: FolderEngine) -> CoreNode:
    node = await CoreNode(engines=[engine]).bootstrap()
    await node.ask("update", "sys/mounts/f", {"type": "folder"})
    node.consensus.proposed.clear()
    return node


async def test_a_write_conflicts_with_a_new_name_in_a_cached_folder() -> None:
    node = await node_with(FolderEngine())
    await asyncio.gather(*(node.ask("update", f"f/add/{number}") for number in range(folder_cache.BATCH)))
    await node.ask("read", "f/items")

    async def count() -> None:
        assert await node.ask("update", "f/total") == {"total": folder_cache.BATCH + 1}

    await node.overlap(node.ask("update", "f/add/late"), count())


async def test_a_write_does_not_conflict_with_an_update_of_a_listed_record() -> None:
    node = await node_with(engine := FolderEngine())
    await node.ask("update", "f/add/a")
    await node.overlap(node.ask("update", "f/add/a"), node.ask("update", "f/total"))
    assert engine.evaluations == 1


async def test_creations_conflict_only_at_the_count_limit() -> None:
    node = await node_with(FolderEngine(limit=30))
    node.consensus.commit_turns = 50
    await asyncio.gather(*(node.ask("update", f"f/limited/a{number}") for number in range(20)))
    assert len(node.consensus.proposed) == 20
    writes = [node.ask("update", f"f/limited/b{number}") for number in range(20)]
    results = await asyncio.gather(*writes, return_exceptions=True)
    assert sum(isinstance(result, FailedPrecondition) for result in results) == 10
    assert len((await node.ask("read", "f/items"))["names"]) == 30


async def test_a_slow_write_that_lists_a_busy_folder_does_not_starve() -> None:
    node = await node_with(engine := FolderEngine(turns=200))
    node.consensus.commit_turns = 5
    listing = asyncio.ensure_future(node.ask("update", "f/total"))
    added = 0

    async def add() -> None:
        nonlocal added
        while not listing.done():
            added += 1
            await node.ask("update", f"f/add/{added}")

    await asyncio.gather(listing, *(add() for _ in range(8)))
    assert 1 < engine.evaluations <= 3
    assert len(node.consensus.proposed) == added + engine.evaluations, "the other writes waited, and did not conflict"


async def test_range_precondition_size_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admission, "RANGE_NAMES_MAX", 3)
    node = await node_with(FolderEngine())
    for name in "abcd":
        await node.ask("update", f"f/add/{name}")
    with pytest.raises(InvalidArgument, match="more than 3 names"):
        await node.ask("update", "f/total")
    once = await node.token_by("auth/token/create", {"num_uses": 2})
    assert len((await node.ask("read", "f/items", token=once))["names"]) == 4, "a read that commits is not affected"


async def succeeded(node: CoreNode, first: tuple[Any, ...], second: tuple[Any, ...]) -> list[bool]:
    """Evaluate `second` while `first` is proposed but not yet applied, and return which of them succeeded."""
    results = [False, False]

    async def run(index: int, request: tuple[Any, ...]) -> None:
        try:
            await node.ask(*request)
        except HoldfastError:
            return
        results[index] = True

    await node.overlap(run(0, first), run(1, second))
    return results


async def test_an_oidc_key_is_not_deleted_while_a_role_begins_to_use_it() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "identity/oidc/key/k", {"algorithm": "ES256"})
    delete, create = ("delete", "identity/oidc/key/k"), ("update", "identity/oidc/role/r", {"key": "k"})
    assert await succeeded(node, create, delete) == [True, False]


@pytest.mark.parametrize(
    "content",
    [
        ("update", "sys/policies/acl/p", {"policy": 'path "a" { capabilities = ["read"] }'}),
        ("update", "identity/entity", {"name": "e"}),
        ("update", "identity/group", {"name": "g"}),
        ("update", "auth/token/create", {"policies": ["default"]}),
    ],
    ids=lambda request: request[1],
)
async def test_an_import_does_not_begin_in_a_cluster_that_has_just_received_content(content: tuple[Any, ...]) -> None:
    begin = ("update", "sys/import/begin", {"digest": "0" * 64})
    quiet, busy = await CoreNode().bootstrap(), await CoreNode().bootstrap()
    for node in (quiet, busy):
        await node.ask("delete", "sys/mounts/secret")
    await quiet.ask(*begin)
    assert await succeeded(busy, content, begin) == [True, False]
