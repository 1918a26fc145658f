"""A list without `limit` is complete on every path, and paging with `after` returns each key exactly once."""

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable, Sequence
from typing import Any
from unittest.mock import patch

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.declared import mounted

from holdfast.core.audit import AuditBroker
from holdfast.core.mounts.resolved_route import resolve_route
from holdfast.core.plugin import Operation, names
from holdfast.core.plugin.conformance.memory import MemoryView
from holdfast.core.plugin.walking import scan_tree
from holdfast.engines.pki import PkiEngine
from holdfast.gateways.vault.requests import VaultRequest
from holdfast.gateways.vault.responses import sort_keys
from holdfast.proto.errors import NotFound, Unauthenticated
from holdfast.server.join.ca import JoinEnvironment
from holdfast.server.join.engine import join_mounts
from holdfast.server.plugins import load
from holdfast.storage import folder_cache
from holdfast.storage.transaction import Transaction

COUNT = 12


@pytest.fixture
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(names, "BATCH", 4)
    monkeypatch.setattr(names, "_SORT_RUN", 5)


async def node_with_every_plugin() -> CoreNode:
    plugins = [plugin.engine for plugin in load(())]
    methods = [engine for engine in plugins if type(engine).__module__.startswith("holdfast.auth.")]
    engines = [engine for engine in plugins if engine not in methods]
    place = JoinEnvironment(cluster_name="test", cluster_ca=b"", api_ca=None, members=tuple)
    node = await CoreNode(engines=engines, methods=methods, system=join_mounts(place)).bootstrap()
    for table, group in (("mounts", engines), ("auth", methods)):
        for engine in group:
            await node.ask("update", f"sys/{table}/{engine.type}", {"type": engine.type})
    await node.ask("update", "sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
    await node.ask("update", "auth/approle/role/x")
    return node


@pytest.mark.parametrize("vault_api", [True, False])
async def test_no_declared_list_stops_at_a_full_page(monkeypatch: pytest.MonkeyPatch, vault_api: bool) -> None:
    """Every folder appears to have one more name than the handler first asks for, whatever number that is."""
    node = await node_with_every_plugin()
    unfinished: set[str] = set()
    listed: list[str] = []

    async def full_page(_: Transaction, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        listed.append(path)
        if after or path.endswith("/purge"):  # KV's index of due purges has only numbers
            unfinished.discard(path)
            return []
        unfinished.add(path)
        return [f"name-{number}" for number in range(limit)]

    async def uncached(_: Transaction, path: str) -> None:
        """Send every list through `list`. The cache of folders returns only complete folders."""

    monkeypatch.setattr(Transaction, "list", full_page)
    monkeypatch.setattr(Transaction, "sorted_names", uncached)
    truncated, checked = [], 0
    for mount in await mounted(node, ""):
        for spec in mount.specs:
            if (operation := spec.operations.get(Operation.LIST)) is None:
                continue
            path = (mount.path + re.sub(r"\{[^}]+\}", "x", spec.pattern)).rstrip("/")
            assert operation.fields.keys() >= {"after", "limit"}, path
            assert operation.fields["limit"].default is None, path
            unfinished.clear()
            listed.clear()
            with contextlib.suppress(NotFound):  # the names have no records
                await node.ask("list", path, vault_api=vault_api)
            truncated += [path] if unfinished else []
            checked += bool(listed)
    assert not truncated
    assert checked >= 70


Create = Callable[[CoreNode, str], Awaitable[object]]


def write(prefix: str, data: dict[str, Any] | None = None) -> Create:
    return lambda node, name: node.ask("update", prefix + name, data)


async def nested_secret(node: CoreNode, name: str) -> None:
    for path in (name, f"{name}/below"):
        await node.ask("update", f"secret/data/{path}", {"data": {}})


async def token(node: CoreNode, _name: str) -> None:
    await node.token_by("auth/token/create")


LISTS: dict[str, tuple[str, dict[str, Any], Create, int]] = {
    "secrets and folders": ("secret/metadata", {}, nested_secret, 2 * COUNT),
    "recursive": ("secret/metadata", {"recursive": True}, nested_secret, 2 * COUNT),
    "filtered": ("secret/metadata", {"filtered": True}, nested_secret, 2 * COUNT),
    "detailed": ("secret/metadata", {"details": True, "recursive": True}, nested_secret, 2 * COUNT),
    "entity ids": ("identity/entity/id", {}, write("identity/entity/name/"), COUNT),
    "entity names": ("identity/entity/name", {}, write("identity/entity/name/Mixed-"), COUNT),
    "accessors": ("auth/token/accessors", {}, token, COUNT + 1),
    "roles": ("auth/approle/role", {}, write("auth/approle/role/"), COUNT),
    "cubbyhole": ("cubbyhole", {}, write("cubbyhole/", {"a": "b"}), COUNT),
    "namespaces": ("sys/namespaces", {}, write("sys/namespaces/"), COUNT),
}


@pytest.mark.usefixtures("small_batches")
@pytest.mark.parametrize("vault_api", [True, False])
@pytest.mark.parametrize("kind", LISTS)
async def test_pages_add_up_to_the_complete_list(kind: str, vault_api: bool) -> None:
    path, parameters, create, count = LISTS[kind]
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/approle")
    for number in range(COUNT):
        await create(node, f"n{number}")

    async def page(**paging: Any) -> list[str]:
        data = parameters | paging
        try:
            response = await node.core.handle(node.request("list", path, data, vault_api=vault_api))
        except NotFound:
            return []
        if vault_api:
            response = sort_keys(
                response, VaultRequest(operation=Operation.LIST, path=path, route=resolve_route("", path), data=data)
            )
        assert response.data is not None
        assert list(response.data.get("key_info", response.data["keys"])) == response.data["keys"]
        return list(response.data["keys"])

    complete = await page()
    assert len(set(complete)) == len(complete) == count
    for limit in (1, 5, COUNT):
        seen = await page(limit=limit)
        assert limit <= len(seen) <= limit + 1
        assert sorted(seen + await page(after=seen[-1])) == sorted(complete)
        while len(seen) <= count and (keys := await page(limit=limit, after=seen[-1])):
            seen += keys
        assert seen == complete if vault_api else sorted(seen) == sorted(complete)
    if vault_api:
        assert await page(after=complete[4]) == complete[5:]
        assert await page(after=complete[-1]) == []
        assert kind == "accessors" or complete == sorted(complete)


async def test_a_page_of_entity_names_ignores_case_and_reads_only_its_own_records() -> None:
    node = await CoreNode().bootstrap()
    created = [f"{'nN'[number % 2]}{number:02}" for number in range(30)]
    for name in created:
        await node.ask("update", f"identity/entity/name/{name}")
    with patch.object(node.consensus, "get", wraps=node.consensus.get) as get:
        page = await node.ask("list", "identity/entity/name", {"after": created[9], "limit": 3}, vault_api=True)
    assert page["keys"] == created[10:13]
    assert get.call_count < len(created)


async def test_a_page_of_certificates_comes_from_the_cached_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folder_cache, "BATCH", 4)
    node = await CoreNode(engines=[PkiEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/pki", {"type": "pki"})
    for _ in range(6):
        await node.ask("update", "pki/root/generate/internal", {"common_name": "Root", "key_type": "ec"})
    serials = sorted((await node.ask("list", "pki/certs", vault_api=True))["keys"])
    with patch.object(node.consensus, "children", side_effect=AssertionError("the folder was scanned")):
        page = await node.ask("list", "pki/certs", {"after": serials[1], "limit": 2}, vault_api=True)
    assert page["keys"] == serials[2:4]


async def test_paging_continues_after_an_accessor_that_was_revoked() -> None:
    node = await CoreNode().bootstrap()
    for _ in range(3):
        await node.token_by("auth/token/create")
    own = (await node.ask("read", "auth/token/lookup-self"))["accessor"]
    accessors = (await node.ask("list", "auth/token/accessors"))["keys"]
    index = 1 if accessors[0] == own else 0
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": accessors[index]})
    assert (await node.ask("list", "auth/token/accessors", {"after": accessors[index]}))["keys"] == accessors[
        index + 1 :
    ]


@pytest.mark.usefixtures("small_batches")
async def test_a_long_wrapped_list_is_one_request() -> None:
    device = RecordingAuditDevice()
    node = await CoreNode(audit=AuditBroker([device])).bootstrap()
    for number in range(COUNT):
        await node.ask("update", f"identity/entity/name/n{number}")
    limited = await node.token_by("auth/token/create", {"num_uses": 2})
    device.entries.clear()
    response = await node.core.handle(node.request("list", "identity/entity/id", token=limited, wrap_ttl_s=60))
    assert len(device.entries) == 2
    assert len(node.consensus.proposed[-1].preconditions) < COUNT
    assert (await node.ask("update", "auth/token/lookup", {"token": limited}))["num_uses"] == 1
    assert response.wrap_info is not None
    unwrapped = await node.ask("update", "sys/wrapping/unwrap", {"token": response.wrap_info["token"]})
    assert len(unwrapped["keys"]) == len(unwrapped["key_info"]) == COUNT


@pytest.mark.usefixtures("small_batches")
async def test_a_long_list_survives_concurrent_writes_but_not_revocation(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await CoreNode().bootstrap()
    for number in range(COUNT):
        await node.ask("update", f"identity/entity/name/n{number}")
    caller = await node.token_by("auth/token/create")
    children, pages, revoke = node.consensus.children, 0, False

    async def between_pages(prefix: bytes, after: bytes, limit: int) -> Any:
        nonlocal pages
        if after and revoke:
            await node.ask("update", "auth/token/revoke", {"token": caller})
        elif after:
            pages += 1
            for number in range(COUNT):
                await node.ask("update", f"identity/entity/name/n{number}", {"metadata": {"page": str(pages)}})
        return await children(prefix, after, limit)

    monkeypatch.setattr(node.consensus, "children", between_pages)
    assert len((await node.ask("list", "identity/entity/name", token=caller))["keys"]) == COUNT
    assert pages == COUNT // names.BATCH  # it was evaluated once
    revoke = True
    with pytest.raises(Unauthenticated):
        await node.ask("list", "identity/entity/name", token=caller)


@pytest.mark.parametrize("pattern", ["flat/{}", "flat/{}/nested"])
async def test_a_long_list_yields_to_the_event_loop(pattern: str) -> None:
    view = MemoryView()
    view.records = {pattern.format(number): b"" for number in range(3 * names.BATCH)}
    stretch = longest = 0

    def other_work() -> None:
        nonlocal stretch
        stretch = 0

    async for _ in scan_tree(view, "flat"):
        asyncio.get_running_loop().call_soon(other_work)
        stretch += 1
        longest = max(longest, stretch)
    assert 0 < longest <= names.BATCH
