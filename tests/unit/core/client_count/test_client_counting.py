"""The client count: which requests are counted, by which process, and for how long the result is retained."""

import asyncio
import json
from dataclasses import replace
from typing import Any

import pytest
from support.node.client_count import CountingNode
from support.node.core_node import CoreNode
from support.node.workers import node_with_workers

from holdfast.core.client_count import collector, export, store
from holdfast.core.client_count.collector import ClientCollector
from holdfast.core.client_count.recorder import ClientRecorder
from holdfast.proto.errors import InvalidArgument, PermissionDenied, Unavailable

CONFIG, ACTIVITY = "sys/internal/counters/config", "sys/internal/counters/activity"
MONTH_S = 31 * 86400
READER = {"policy": 'path "secret/*" { capabilities = ["read", "create", "update"] }'}


async def counting_node() -> CountingNode:
    node = await CountingNode().bootstrap()
    await node.ask("update", "sys/policies/acl/reader", READER)
    await node.ask("update", "secret/data/a", {"data": {"key": "value"}})
    await node.ask("update", CONFIG, {"enabled": "enable"})
    return node


async def use_token(node: CoreNode, policy: str, namespace: str = "") -> None:
    token = await node.token_by("auth/token/create", {"policies": [policy]}, namespace=namespace)
    await node.ask("read", "auth/token/lookup-self", token=token, namespace=namespace)


async def monthly(node: CountingNode, **options: Any) -> Any:
    await node.clients.flush()
    return await node.ask("read", f"{ACTIVITY}/monthly", **options)


@pytest.mark.parametrize(
    ("operation", "data", "as_stored"), [("read", None, True), ("read", None, False), ("update", {"data": {}}, False)]
)
async def test_cached_requests_are_counted(operation: str, data: Any, as_stored: bool) -> None:
    node = await counting_node()
    token = await node.token_by("auth/token/create", {"policies": ["reader"]})
    for enabled in ("disable", "enable"):
        await node.ask("update", CONFIG, {"enabled": enabled})
        await node.clients.turn()
        for _ in range(3):
            await node.ask(operation, "secret/data/a", data, token=token, as_stored=as_stored)
    assert (await monthly(node))["non_entity_clients"] == 1
    node.time += MONTH_S
    assert (await monthly(node))["clients"] == 0
    await node.ask(operation, "secret/data/a", data, token=token, as_stored=as_stored)
    assert (await monthly(node))["clients"] == 1


async def test_root_tokens_and_denied_requests_are_not_counted() -> None:
    node = await counting_node()
    token = await node.token_by("auth/token/create", {"policies": ["other"]})
    with pytest.raises(PermissionDenied):
        await node.ask("read", "secret/data/a", token=token)
    assert (await monthly(node))["clients"] == 0


async def test_only_a_new_client_causes_a_write() -> None:
    node = await counting_node()
    token = await node.token_by("auth/token/create", {"policies": ["reader"]})

    async def writes() -> int:
        node.consensus.proposed.clear()
        await node.ask("read", "secret/data/a", token=token)
        await node.clients.flush()
        return len(node.consensus.proposed)

    assert [await writes(), await writes()] == [1, 0]
    node.clients.clear()  # as after a restart
    assert await writes() == 0
    await node.ask("update", CONFIG, {"enabled": "disable"})
    assert await writes() == 0


async def test_clients_wait_for_a_leader_up_to_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await counting_node()
    monkeypatch.setattr(collector, "PENDING_MAX", 2)
    has_leader = False

    async def send(payload: bytes) -> None:
        if not has_leader:
            raise Unavailable("no leader")
        await node.client_recorder.receive(payload)

    node.clients = ClientCollector(node.consensus, node.open_barrier, send)
    for policy in "abc":
        await use_token(node, policy)
    assert (await monthly(node))["clients"] == 0
    has_leader = True
    assert (await monthly(node))["clients"] == 2
    await use_token(node, "c")
    assert (await monthly(node))["clients"] == 3


async def test_workers_count_a_shared_client_once() -> None:
    async with node_with_workers() as rig:
        node = rig
        await node.ask("update", "sys/policies/acl/reader", READER)
        await node.ask("update", "secret/data/a", {"data": {}})
        await node.ask("update", CONFIG, {"enabled": "enable"})
        shared = await node.token_by("auth/token/create", {"policies": ["reader"]})
        for number, worker in enumerate(rig.workers):
            own = await node.token_by("auth/token/create", {"policies": ["reader", f"p{number}"]})
            for token in (shared, own):
                await worker.ask("read", "secret/data/a", token=token)
        await asyncio.gather(*(worker.core.clients.turn() for worker in rig.workers))
        assert not rig.handed_over
        assert (await node.ask("read", f"{ACTIVITY}/monthly"))["clients"] == 3


async def test_a_namespace_sees_only_itself_and_its_descendants() -> None:
    node = await counting_node()
    for parent, name in (("", "a"), ("a", "b"), ("", "c")):
        await node.ask("update", f"sys/namespaces/{name}", namespace=parent)
    for namespace in ("", "a", "a/b", "c"):
        await use_token(node, "p", namespace)
    assert {one["namespace_path"] for one in (await monthly(node, namespace="a"))["by_namespace"]} == {"a/", "a/b/"}
    request = node.request("read", f"{ACTIVITY}/export", {"start_time": "1h"}, namespace="c")
    exported = (await node.core.handle(request)).raw
    assert exported is not None
    assert json.loads(exported.body)["namespace_path"] == "c/"
    await node.ask("delete", "sys/namespaces/c")
    paths = [one["namespace_path"] for one in (await monthly(node))["by_namespace"]]
    assert sorted(path.partition(" ")[0] for path in paths) == ["", "a/", "a/b/", "deleted"]


async def test_expired_and_discarded_months_are_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await counting_node()
    monkeypatch.setattr(store, "PAGE_CLIENTS", 2)
    start = {"start_time": str(int(node.time))}
    await node.ask("update", CONFIG, {"retention_months": 1})
    tokens = [await node.token_by("auth/token/create", {"policies": [name], "period": "9000h"}) for name in "abcde"]
    records = len(node.consensus.records)

    async def delete_obsolete() -> None:
        for _ in range(10):
            await node.client_recorder.turn()

    for month in range(3):
        node.time += MONTH_S * bool(month)
        for token in tokens[month:]:
            await node.ask("update", "auth/token/renew-self", token=token)
        assert (await monthly(node))["clients"] == 5 - month
    await delete_obsolete()
    months = (await node.ask("read", ACTIVITY, start))["months"]
    assert [month["counts"] and month["counts"]["clients"] for month in months] == [None, 4]
    assert (await monthly(node))["clients"] == 3
    await node.ask("update", CONFIG, {"enabled": "disable", "retention_months": 0})
    await delete_obsolete()
    assert len(node.consensus.records) == records


async def test_expired_month_is_retained_while_purges_are_held() -> None:
    node = await counting_node()
    await node.ask("update", CONFIG, {"retention_months": 1})
    await use_token(node, "a")
    assert (await monthly(node))["clients"] == 1
    node.time += 3 * MONTH_S
    await ClientRecorder(
        node.consensus, node.open_barrier, replace(node.runtime, list_unconfirmed_steps=lambda: None)
    ).turn()
    node.time -= 3 * MONTH_S
    assert (await monthly(node))["clients"] == 1


async def test_export_has_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await counting_node()
    monkeypatch.setattr(export, "EXPORT_MAX", 1)
    for policy in "ab":
        await use_token(node, policy)
    await node.clients.flush()
    with pytest.raises(InvalidArgument, match="select fewer months"):
        await node.ask("read", f"{ACTIVITY}/export", {"start_time": "1h"})
