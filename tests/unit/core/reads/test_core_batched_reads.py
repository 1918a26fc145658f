"""Batched reads have the same responses and audit entries as single reads."""

import asyncio
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

import pytest
from support.node.audit_lines import entry_of
from support.node.core_node import CoreNode
from support.sample_plugins.other_engines import NotesEngine

from holdfast.core.audit import AuditBroker
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, StorageView, StoredField, Text
from holdfast.core.policy.acl import AccessRequest, Decision
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.request import Consistency, Response, StoredJson
from holdfast.core.tokens import AuthenticatedToken
from holdfast.proto.errors import AuditFailed, Corruption, HoldfastError, NotFound, Sealed
from holdfast.storage.transaction import Transaction


class Device:
    name = "device"

    def __init__(self) -> None:
        self.turns: list[list[tuple[str, str, str]]] = []
        self.fails = False

    async def record(self, entry: bytes) -> None:
        await self.record_all([entry])

    async def record_all(self, entries: Sequence[bytes]) -> None:
        if self.fails:
            raise OSError("disk full")
        self.turns.append([(entry.type, entry.path, entry.error) for entry in map(entry_of, entries)])


async def a_node() -> tuple[CoreNode, Device]:
    device = Device()
    node = await CoreNode(audit=AuditBroker([device])).bootstrap()
    for name in "ab":
        await node.ask("update", f"secret/data/{name}", {"data": {"is": name}})
    return node, device


async def alone(node: CoreNode, request: Any) -> Response | type[HoldfastError]:
    try:
        return await node.core.handle(request)
    except HoldfastError as error:
        return type(error)


async def test_batched_read_matches_single_read_and_its_audit() -> None:
    node, device = await a_node()
    policy = 'path "secret/data/a" {\n capabilities = ["read"]\n}'
    await node.ask("update", "sys/policies/acl/one", {"policy": policy})
    few = await node.token_by("auth/token/create", {"policies": ["one"]})
    asked = [
        node.request("read", path, token=token, consistency=Consistency.STALE)
        for token in (node.token, few, "nobody's")
        for path in ("secret/data/a", "secret/data/b", "secret/data/none", "nowhere/x", "secret//x")
    ]
    device.turns.clear()
    expected = [await alone(node, request) for request in asked]
    recorded = [entry for turn in device.turns for entry in turn]
    device.turns.clear()
    answers = await node.core.read_all(asked)
    assert [answer if isinstance(answer, Response) else type(answer) for answer in answers] == expected
    assert [entry for turn in device.turns for entry in turn] == recorded
    assert len(device.turns) == 1


async def test_folder_is_authorized_once_per_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    node, _ = await a_node()
    decided: list[str] = []
    decide = StoredPolicies.decide

    async def counted(
        self: StoredPolicies, txn: Transaction, known: AuthenticatedToken, asked: AccessRequest
    ) -> Decision:
        decided.append(asked.path)
        return await decide(self, txn, known, asked)

    monkeypatch.setattr(StoredPolicies, "decide", counted)
    await node.ask("read", "secret/data/a", {"version": 1})
    answers = [await node.ask("read", f"secret/data/{name}") for name in "aba"]
    assert [answer["data"] for answer in answers if answer] == [{"is": "a"}, {"is": "b"}, {"is": "a"}]
    assert decided == ["secret/data/a"]
    decided.clear()
    for name in "abcde":
        await node.ask("update", f"secret/data/{name}", {"data": {"is": name * 2}})
    assert decided == ["secret/data/a"], "one is changed for the first time; others were made before, and decided on"
    assert (await node.ask("read", "secret/data/e"))["data"] == {"is": "ee"}


async def test_folder_list_decision_does_not_cover_subfolder() -> None:
    node, _ = await a_node()
    await node.ask("update", "secret/data/in/side/x", {"data": {}})
    for _ in range(2):
        assert await node.ask("list", "secret/metadata/in/side") == {"keys": ["x"]}
        assert await node.ask("list", "secret/metadata/in/") == {"keys": ["side/"]}


async def test_two_use_token_reads_two_secrets() -> None:
    node, _ = await a_node()
    data = {"policies": ["root"], "num_uses": 2}
    made = await node.auth("auth/token/create", data)
    asked = [node.request("read", "secret/data/a", token=made["client_token"]) for _ in range(4)]
    answers = await node.core.read_all(asked)
    assert [isinstance(answer, Response) for answer in answers] == [True, True, False, False]


async def test_audit_failure_seal_or_corruption_withholds_batch() -> None:
    node, device = await a_node()
    asked = [node.request("read", f"secret/data/{name}") for name in "ab"]
    device.fails = True
    assert [type(answer) for answer in await node.core.read_all(asked)] == [AuditFailed] * 2
    device.fails = False
    for put in node.consensus.proposed[-1].puts:
        node.consensus.corrupt(put.key, b"\x01" * 64)
    with pytest.raises(Corruption):
        await node.core.read_all(asked)
    node.sealed = True
    answers = asyncio.ensure_future(node.core.read_all(asked))
    with pytest.raises(Sealed):
        await answers


async def test_waiting_read_does_not_make_others_stale() -> None:
    """Batched reads share the records that they read until one changes."""

    class Slow(NotesEngine):
        def paths(self) -> Sequence[PathSpec]:
            async def write_meanwhile(ctx: HandlerContext, view: StorageView) -> Response:
                if node.changes:
                    await node.ask("update", "plain/a", {"is": node.changes.pop()})
                return Response()

            return [PathSpec("x", {Operation.READ: OperationSpec(write_meanwhile, "Waits.")})]

    class Node(CoreNode):
        changes: list[str] = []  # noqa: RUF012

    node = await Node(engines=[Slow()]).bootstrap()
    await node.ask("update", "sys/mounts/n", {"type": "notes"})
    await node.ask("update", "sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
    await node.ask("update", "plain/a", {"is": "old"})
    asked = [node.request("read", path) for path in ("plain/a", "n/x", "plain/a")]
    await node.core.read_all(asked)  # authorized once, so that they share a transaction
    node.changes.append("new")
    answers = await node.core.read_all(asked)
    found = [answer.data for answer in answers if isinstance(answer, Response) and answer.data]
    assert found == [{"is": "old"}, {"is": "new"}]


async def test_only_immediate_read_returns_stored_encoding() -> None:
    node, _ = await a_node()
    made = await node.auth("auth/token/create", {"policies": ["root"], "num_uses": 1})
    plain = await node.core.handle(node.request("read", "secret/data/a", as_stored=True))
    counted = await node.core.handle(node.request("read", "secret/data/a", as_stored=True, token=made["client_token"]))
    wrapped = await node.core.handle(node.request("read", "secret/data/a", as_stored=True, wrap_ttl_s=60))
    assert plain.data is not None
    assert plain.data["data"] == StoredJson(b'{"is":"a"}')
    assert counted.data is not None
    assert counted.data["data"] == {"is": "a"}
    assert wrapped.wrap_info is not None
    unwrapped = await node.ask("update", "sys/wrapping/unwrap", token=wrapped.wrap_info["token"])
    assert unwrapped["data"] == {"is": "a"}


async def test_a_plugin_that_names_a_stored_field_gets_current_responses() -> None:
    class Shelf(NotesEngine):
        def paths(self) -> Sequence[PathSpec]:
            async def read(ctx: HandlerContext, view: StorageView) -> Response:
                label = await view.parsed("label", lambda record: (record or b"").decode())
                data = {"book": StoredJson(await view.get("book") or b""), "label": label}
                ends = ctx.now.replace(microsecond=0) + timedelta(hours=1)
                return Response(data=data, stored=StoredField("book", "book", ends))

            async def write(ctx: HandlerContext, view: StorageView) -> Response:
                view.put(ctx.fields["what"], ctx.data["value"].encode())
                return Response()

            put = OperationSpec(write, "Writes.", {"value": Text("What.")})
            return [
                PathSpec("shelf", {Operation.READ: OperationSpec(read, "Reads.", coalesces=True)}),
                PathSpec("{what}", {Operation.CREATE: put, Operation.UPDATE: put}),
            ]

    shelf = Shelf()
    node = await CoreNode(engines=[shelf]).bootstrap()
    await node.ask("update", "sys/mounts/n", {"type": "notes"})

    async def read() -> Any:
        answers = [await node.ask("read", "n/shelf", as_stored=True) for _ in range(3)]
        assert answers == [answers[0]] * 3
        return answers[0]

    await node.ask("update", "n/book", {"value": "1"})
    assert await read() == {"book": StoredJson(b"1"), "label": ""}
    await node.ask("update", "n/book", {"value": "2"})
    assert await read() == {"book": StoredJson(b"2"), "label": ""}
    await node.ask("update", "n/label", {"value": "new"})
    assert await read() == {"book": StoredJson(b"2"), "label": "new"}
    await node.ask("delete", "sys/mounts/n")
    with pytest.raises(NotFound):
        await read()
