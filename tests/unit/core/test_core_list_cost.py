"""A page of a list costs what it returns, and cached folders never make a list incomplete or stale."""

import asyncio
import random
from collections import Counter
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode

from holdfast.core.request import Operation, Request
from holdfast.gateways.aws import lists
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.names import AwsConfig, path_of
from holdfast.gateways.common.call import Call
from holdfast.storage import folder_cache
from holdfast.storage.cache import RecordCache
from holdfast.storage.folder_cache import FolderCache
from holdfast.storage.transaction import Transaction


@pytest.fixture(autouse=True)
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folder_cache, "BATCH", 4)
    monkeypatch.setattr(folder_cache, "_SORT_RUN", 8)
    monkeypatch.setattr(folder_cache, "TOUCHED_MAX", 6)


async def node_with(*paths: str) -> CoreNode:
    node = await CoreNode().bootstrap()
    for path in paths:
        node.time += 1
        await node.ask("update", f"secret/data/{path}", {"text": "x"})
    return node


def count_reads(node: CoreNode, monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count the records and the names that the node reads from now on."""
    counts, get, children = Counter[str](), node.consensus.get, node.consensus.children

    async def counted_get(key: bytes) -> Any:
        counts["records"] += 1
        return await get(key)

    async def counted_children(prefix: bytes, after: bytes, limit: int) -> Any:
        found = await children(prefix, after, limit)
        counts["names"] += len(found)
        return found

    monkeypatch.setattr(node.consensus, "get", counted_get)
    monkeypatch.setattr(node.consensus, "children", counted_children)
    return counts


async def vault_list(node: CoreNode, **data: Any) -> list[str]:
    return list((await node.ask("list", "secret/metadata/", data, vault_api=True))["keys"])


async def aws_list(node: CoreNode, **members: Any) -> dict[str, Any]:
    body, call = msgspec.json.encode(members), Call(id="test", token=node.token)
    return await lists.list_secrets(Account(node.core.handle, call, AwsConfig(), body, node.runtime.now()))


async def aws_names(node: CoreNode, **members: Any) -> list[list[str]]:
    """Return the names on each page of ListSecrets."""
    page = await aws_list(node, **members)
    rest = await aws_names(node, **members | {"NextToken": page["NextToken"]}) if "NextToken" in page else []
    return [[secret["Name"] for secret in page["SecretList"]], *rest]


async def test_an_alphabetical_page_reads_only_the_names_that_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await node_with(*(f"s{number:02}" for number in range(40)))
    assert await vault_list(node, limit=2) == ["s00", "s01"]
    await node.ask("update", "secret/data/s02/below", {"text": "x"})
    await node.ask("delete", "secret/metadata/s03")
    counts = count_reads(node, monkeypatch)
    assert await vault_list(node, after="s01", limit=3) == ["s02", "s02/", "s04"]
    assert await vault_list(node, after="s02", limit=2, recursive=True) == ["s02/below", "s04"]
    assert counts["names"] <= 4


async def test_recursive_pages_are_alphabetical_after_any_key() -> None:
    paths = ["a", "a-b", "a/b", "a/b-c", "a/b/c", "a/c", "a0", "b/a/a", "b/b", "c"]
    node = await node_with(*paths)
    for after in ["", "a/", "a//", "a/b/", "a/bb", "b", "b/a", "b/a/0", "a/../x", "z", *paths]:
        for limit in (1, 3, 20):
            expected = [path for path in paths if path > after][:limit]
            assert await vault_list(node, after=after, limit=limit, recursive=True) == expected


@pytest.mark.parametrize("bytes_max", [100, 1500, 1_000_000])
async def test_cached_folders_follow_concurrent_writes_and_evictions(bytes_max: int) -> None:
    node, cache, chance = await node_with(), RecordCache(), random.Random(bytes_max)
    cache.folders = FolderCache(bytes_max)
    node.consensus.subscribe(cache.applied)
    stored: set[str] = set()

    def write() -> None:
        txn = Transaction(node.consensus, node.barrier)
        for _ in range(chance.choice((1, 1, 9))):
            path = f"{chance.choice('fg')}/{chance.randrange(20)}{chance.choice(('', '/a', '/b'))}"
            if path in stored:
                txn.delete(f"shared/{path}")
            else:
                txn.put(f"shared/{path}", b"")
            stored.symmetric_difference_update({path})
        node.consensus.apply(txn.batch())

    async def names(folder: str) -> Any:
        return await Transaction(node.consensus, node.barrier, cache).sorted_names(f"shared/{folder}")

    for _ in range(150):
        folder = chance.choice("fg")
        earlier = [asyncio.create_task(names(folder)) for _ in range(2)]
        for _ in range(chance.randrange(3)):
            await asyncio.sleep(0)
            write()
        if chance.random() < 0.3:
            earlier[0].cancel()
        expected = {path[2:].rstrip("ab") for path in stored if path[0] == folder}
        assert await names(folder) == sorted(expected)
        await asyncio.wait(earlier)
    assert bool(len(cache.folders)) == (bytes_max > 100)
    cache.clear()
    assert not len(cache.folders)


async def test_a_name_filter_reads_only_matching_secrets(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await node_with("hot", *(f"cold/{number}" for number in range(40)))
    await aws_list(node, MaxResults=1)
    counts = count_reads(node, monkeypatch)
    assert await aws_names(node, Filters=[{"Key": "name", "Values": ["ho"]}]) == [["hot"]]
    assert counts["names"] == 2
    assert counts["records"] < 20


async def test_name_filters_find_names_with_escaped_segments() -> None:
    names = ["/a", "a", "a/", "a/.", "a/../b", "a/.x", "a//b", "ab", "b"]
    node = await node_with(*map(path_of, names))
    for prefix in {name[:end] for name in names for end in range(1, len(name) + 1)}:
        [found] = await aws_names(node, SortBy="name", SortOrder="asc", Filters=[{"Key": "name", "Values": [prefix]}])
        assert found == [name for name in names if name.startswith(prefix)]


async def test_a_sorted_page_fetches_only_its_own_details(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await node_with(*"dbeacf")
    detailed, handle = list[str](), node.core.handle

    async def recorded(request: Request) -> Any:
        response = await handle(request)
        if request.operation is Operation.LIST:
            detailed.extend(secret["name"] for secret in response.data.get("secrets", ()))
        return response

    monkeypatch.setattr(node.core, "handle", recorded)
    assert await aws_names(node, MaxResults=2) == [["d", "b"], ["e", "a"], ["c", "f"]]
    assert detailed == list("dbeacf")
    for name in "fed":
        await node.ask("update", f"secret/metadata/{name}", {"tags": {"team": "x"}})
    tagged = [{"Key": "tag-key", "Values": ["team"]}]
    assert await aws_names(node, MaxResults=2, Filters=tagged) == [["d", "e"], ["f"]]
    assert await aws_names(node, MaxResults=3, Filters=tagged) == [["d", "e", "f"]]


async def test_listing_by_name_shows_only_readable_secrets() -> None:
    node = await node_with("open", "closed", "hidden/open")
    rules = {"metadata/": "list", "data/open": "read", "data/hidden/*": "read", "metadata/hidden/*": "deny"}
    policy = "".join(f'path "secret/{path}" {{ capabilities = ["{allowed}"] }}\n' for path, allowed in rules.items())
    await node.ask("update", "sys/policies/acl/reader", {"policy": policy})
    token = await node.token_by("auth/token/create", {"policies": ["reader"]})
    data = {"details": True, "names": ["closed", "hidden/open", "open", "missing"]}
    for more in ({}, {"sort_key": "created_time"}):
        assert (await node.ask("list", "secret/metadata/", data | more, token=token))["keys"] == ["open"]
