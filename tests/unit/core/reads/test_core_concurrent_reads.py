"""Concurrent reads from many clients get their own responses and audit entries."""

import asyncio
from collections.abc import Sequence
from typing import Any
from unittest.mock import patch

import msgspec
import pytest
from support.node.audit_lines import entry_of
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.read_front import without_caches

from holdfast.core.audit import AuditBroker
from holdfast.core.request import Response, StoredJson
from holdfast.proto.errors import AuditFailed, Sealed, Unauthenticated


class Device:
    """Stores entries once the gate is open."""

    name = "device"

    def __init__(self) -> None:
        self.entries: list[tuple[str, str, str]] = []
        self.open = asyncio.Event()
        self.open.set()
        self.fails = False

    async def record(self, entry: bytes) -> None:
        await self.record_all([entry])

    async def record_all(self, entries: Sequence[bytes]) -> None:
        await self.open.wait()
        if self.fails:
            raise OSError("disk full")
        self.entries += [(entry.type, entry.request_id, entry.path) for entry in map(entry_of, entries)]


async def a_node(secrets: int = 3) -> tuple[CoreNode, Device]:
    """Return a node whose responses to secret reads are already cached."""
    device = Device()
    node = await CoreNode(audit=AuditBroker([device])).bootstrap()
    for number in range(secrets):
        await node.ask("update", f"secret/data/{number}", {"data": {"is": number}})
        for _ in range(2):
            await read(node, number)
    device.entries.clear()
    return node, device


def read(node: CoreNode, number: int, **more: Any) -> Any:
    return node.core.handle(node.request("read", f"secret/data/{number}", as_stored=True, id=f"id{number}", **more))


def text_of(answer: Response) -> bytes:
    assert answer.data is not None
    stored = answer.data["data"]
    assert isinstance(stored, StoredJson)
    return stored.text


async def test_a_batch_fetches_its_records_together_and_audits_each_read() -> None:
    node, device = await a_node(1)
    for number in range(1, 9):
        await node.ask("update", f"secret/data/{number}", {"data": {"is": number}})
    device.entries.clear()
    requests = [
        node.request("read", f"secret/data/{n}", {"version": 1} if n % 2 else {}, as_stored=True, id=f"id{n}")
        for n in range(10)
    ]
    with patch.object(node.consensus, "values", wraps=node.consensus.values) as fetch:
        responses = await node.core.read_batch(dict(enumerate(requests)))
    assert {n: text_of(response) for n, response in responses.items()} == {n: b'{"is":%d}' % n for n in range(9)}
    assert device.entries == [
        (kind, f"id{n}", f"secret/data/{n}") for n in range(9) for kind in ("request", "response")
    ]
    assert fetch.call_count == 2


async def test_batched_reads_are_audited_with_their_own_parameters() -> None:
    device = RecordingAuditDevice()
    node = await CoreNode(audit=AuditBroker([device])).bootstrap()
    for number in range(2):
        await node.ask("update", "secret/data/a", {"data": {"is": number}})
    parameters: list[dict[str, Any]] = [{"version": 1}, {"version": 2}, {}, {"version": 1}]
    requests = [node.request("read", "secret/data/a", data, as_stored=True) for data in parameters]
    with without_caches():
        expected = [(await node.core.handle(request)).data for request in requests]
    expected_entries = device.entries[-8:]
    await node.core.handle(requests[0])
    assert [response.data for response in (await node.core.read_batch(dict(enumerate(requests)))).values()] == expected
    assert device.entries[-8:] == expected_entries


async def test_a_batched_read_that_writes_is_committed() -> None:
    node, _ = await a_node(2)
    node.consensus.proposed.clear()
    paths = ["secret/data/0", "secret/data/1"]
    await asyncio.gather(*(node.ask("read", path, {"details": True, "accessed": True}) for path in paths))
    assert [len(batch.puts) for batch in node.consensus.proposed] == [1, 1]


async def test_cancelled_read_does_not_affect_others() -> None:
    node, device = await a_node()
    device.open.clear()
    reading = [asyncio.ensure_future(read(node, number)) for number in range(3)]
    for _ in range(5):
        await asyncio.sleep(0)
    reading[0].cancel()
    device.open.set()
    answers = await asyncio.gather(*reading, return_exceptions=True)
    assert isinstance(answers[0], asyncio.CancelledError)
    assert [text_of(answer) for answer in answers[1:] if isinstance(answer, Response)] == [b'{"is":1}', b'{"is":2}']
    assert ("response", "id0", "secret/data/0") in device.entries


async def test_change_while_queued_is_visible_to_later_reads() -> None:
    node, _ = await a_node()
    token = await node.token_by("auth/token/create", {"policies": ["root"]})
    for version in range(10):
        written = node.ask("update", "secret/data/0", {"data": {"is": f"v{version}"}})
        during = await asyncio.gather(read(node, 0), written, read(node, 0), read(node, 0, token=token))
        assert {text_of(during[place]) for place in (0, 2, 3)} <= {
            b'{"is":"v%d"}' % (version - 1) if version else b'{"is":0}',
            b'{"is":"v%d"}' % version,
        }
        after = await asyncio.gather(read(node, 0), read(node, 0, token=token))
        assert [text_of(answer) for answer in after] == [b'{"is":"v%d"}' % version] * 2
    await node.ask("update", "auth/token/revoke", {"token": token})
    answers = await asyncio.gather(read(node, 0), read(node, 0, token=token), return_exceptions=True)
    assert [type(answer) for answer in answers] == [Response, Unauthenticated]


async def test_audit_failure_or_seal_withholds_batched_responses() -> None:
    node, device = await a_node()
    device.fails = True
    answers = await asyncio.gather(*(read(node, number) for number in range(3)), return_exceptions=True)
    assert [type(answer) for answer in answers] == [AuditFailed] * 3
    device.fails = False
    device.open.clear()
    reading = [asyncio.ensure_future(read(node, number)) for number in range(3)]
    for _ in range(5):
        await asyncio.sleep(0)
    node.sealed = True
    device.open.set()
    answers = await asyncio.gather(*reading, return_exceptions=True)
    assert [type(answer) for answer in answers] == [Sealed] * 3


async def test_batched_reads_yield_to_late_consensus() -> None:
    node, _ = await a_node()
    node.consensus.overdue_turns = 20
    answers = await asyncio.gather(*(read(node, number) for number in range(3)))
    assert [text_of(answer) for answer in answers] == [b'{"is":0}', b'{"is":1}', b'{"is":2}']
    assert node.consensus.overdue_turns < 0


@pytest.mark.parametrize(
    "difference",
    [{"token": "unknown"}, {"remote_address": "192.0.2.1:1"}, {"namespace": "other"}, {"needs": "x"}, {"path": "x/0"}],
)
async def test_a_read_gets_no_access_from_another_read_in_its_batch(difference: dict[str, str]) -> None:
    node, _ = await a_node(1)
    await node.ask("update", "auth/token/roles/bound", {"token_bound_cidrs": ["10.0.0.0/24"]})
    token = await node.token_by("auth/token/create/bound", {})
    allowed = node.request("read", "secret/data/0", token=token, remote_address="10.0.0.1:1")
    await node.core.handle(allowed)
    outcomes = await node.core.read_batch({0: allowed, 1: msgspec.structs.replace(allowed, **difference), 2: allowed})
    assert outcomes.keys() == {0, 2}
