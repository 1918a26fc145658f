"""Auditing in the request pipeline: ordering, entry contents and failing closed."""

import asyncio
import json
from collections.abc import Sequence
from contextlib import nullcontext
from typing import Any, NoReturn

import pytest
from support.inputs.client_certificates import Authority
from support.node.audit_lines import entry_of
from support.node.core_node import CoreNode, RecordingAuditDevice, request_id
from support.sample_plugins.other_engines import NotesEngine
from support.virtual.virtual_time import virtual

from holdfast.cluster.raft.consensus import Conflicted, Outcome
from holdfast.core.audit import AuditBroker, Hasher
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.proto.errors import (
    AuditFailed,
    Conflict,
    Corruption,
    HoldfastError,
    InvalidArgument,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    PermissionDenied,
    Sealed,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.batch import Batch
from holdfast.storage.transaction import Transaction


class Blocked:
    name = "blocked"

    async def record(self, entry: bytes) -> None:
        await asyncio.Event().wait()


async def audited(*devices: Any, deadline_s: float = 30.0) -> tuple[CoreNode, list[tuple[str, str]]]:
    failures: list[tuple[str, str]] = []
    broker = AuditBroker(devices, deadline_s=deadline_s, on_failure=lambda *failure: failures.append(failure))
    return await CoreNode(audit=broker).bootstrap(), failures


def test_values_beyond_limit_are_hashed_together() -> None:
    hasher = Hasher(bytes(32))
    assert set(hasher.scrub({"a": ["x"] * 4000})["a"]) == {hasher.hash("x")}
    many = {"b": 1, "a": ["x"] * 500_000}
    hashed = hasher.scrub(many)
    assert hashed == hasher.hash(json.dumps(many, sort_keys=True, separators=(",", ":")))
    assert hasher.scrub({"a": ["x"] * 500_000, "b": 1}) == hashed
    assert hasher.scrub([["x"] * 5000]).startswith("hmac-sha256:")


async def test_request_and_outcome_are_recorded_without_a_sensitive_value() -> None:
    device = RecordingAuditDevice()
    node, _ = await audited(device)
    await node.ask("update", "secret/data/x", {"data": {"password": "hunter2", "pin": 1234567}}, id="r1")
    await node.ask("read", "secret/data/x", id="r2", remote_address="10.0.0.1:99")
    kinds = [(entry.type, entry.request_id, entry.operation, entry.path, entry.error) for entry in device.entries]
    assert kinds == [
        ("request", "r1", "create", "secret/data/x", ""),
        ("response", "r1", "create", "secret/data/x", ""),
        ("request", "r2", "read", "secret/data/x", ""),
        ("response", "r2", "read", "secret/data/x", ""),
    ]
    written, answered = device.entries[0], device.entries[3]
    assert written.caller.policies == ("root",)
    assert written.data["data"]["password"] == answered.response["data"]["password"]
    assert written.data["data"]["password"].startswith("hmac-sha256:")
    assert written.caller == answered.caller
    assert written.caller.token.startswith("hmac-sha256:")
    assert answered.remote_address == "10.0.0.1:99"
    for entry in device.entries:
        text = f"{entry} {entry.data} {entry.response} {entry.caller.json!r}"
        assert "hunter2" not in text
        assert "1234567" not in text
        assert node.token not in text


async def test_client_certificate_is_audited_as_in_vault() -> None:
    device = RecordingAuditDevice()
    node, _ = await audited(device)
    held = Authority().issue()
    await node.ask("read", "auth/token/lookup-self", certificates=held.chain)
    for entry in device.entries:
        request = json.loads(entry.encode())["request"]
        assert request["client_certificate_serial_number"] == str(held.certificate.serial_number)


async def test_rejections_and_failures_are_recorded_with_their_reason() -> None:
    device = RecordingAuditDevice()
    node, _ = await audited(device)
    for operation in ("read", "update"):
        with pytest.raises(Unauthenticated):
            await node.ask(operation, "secret/data/x", token="wrong")
    with pytest.raises(NotFound):
        await node.ask("read", "secret/data/x")
    with pytest.raises(InvalidArgument):
        await node.ask("update", "secret/data/x", {"data": 1})
    assert [(entry.type, entry.error) for entry in device.entries] == [
        ("request", "UNAUTHENTICATED"),
        ("response", "UNAUTHENTICATED"),
        ("request", "UNAUTHENTICATED"),
        ("response", "UNAUTHENTICATED"),
        ("request", ""),
        ("response", "NOT_FOUND"),
        ("request", ""),
        ("response", "INVALID_ARGUMENT"),
    ]


async def test_request_audit_failure_prevents_request() -> None:
    device = RecordingAuditDevice()
    device.failing_from = 0
    node, failures = await audited(device)
    for operation in ("update", "read"):
        with pytest.raises(AuditFailed):
            await node.ask(operation, "secret/data/x", {"data": {}} if operation == "update" else None)
    assert node.consensus.proposed == []
    assert failures
    assert set(failures) == {("recording", "OSError")}


async def test_write_waits_for_audit_device_enabled_during_request(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class Source:
        broker = AuditBroker(())

        async def current(self, txn: Transaction) -> AuditBroker:
            return self.broker

    source, device = Source(), RecordingAuditDevice()
    device.failing_from = 0
    node = await CoreNode(audit=source).bootstrap()
    propose = node.consensus.propose

    async def enabling(batch: Batch, **how: Any) -> Outcome:
        if not source.broker.active:
            source.broker = AuditBroker([device])
            node.core.clear_caches()  # computed from an outdated device table
            return Conflicted(b"")  # a write depends on the device table
        return await propose(batch, **how)

    monkeypatch.setattr(node.consensus, "propose", enabling)
    with pytest.raises(AuditFailed):
        await node.ask("update", "secret/data/x", {"data": {}})
    assert node.consensus.proposed == []


@pytest.mark.parametrize("added", [1, 2])
@pytest.mark.parametrize("error", [None, Unavailable, NotLeader])
async def test_further_device_enabled_during_request_gets_both_entries(
    monkeypatch: pytest.MonkeyPatch, added: int, error: type[HoldfastError] | None
) -> None:
    devices = [RecordingAuditDevice("0")]

    class Source:
        broker = AuditBroker(devices)

        async def current(self, txn: Transaction) -> AuditBroker:
            return self.broker

    source = Source()
    node = await CoreNode(audit=source).bootstrap()
    propose = node.consensus.propose

    async def enabling(batch: Batch, **how: Any) -> Outcome:
        if len(devices) <= added:
            devices.append(RecordingAuditDevice(str(len(devices))))
            source.broker = AuditBroker(devices, predecessor=source.broker)
            node.core.clear_caches()
            return Conflicted(b"")
        if error is not None:
            monkeypatch.undo()
            raise error("injected")
        return await propose(batch, **how)

    monkeypatch.setattr(node.consensus, "propose", enabling)
    with pytest.raises(error) if error is Unavailable else nullcontext():
        await node.ask("update", "secret/data/x", {"data": {}})
    await source.broker.close()
    attempts = 2 if error is NotLeader else 1
    assert [entry.type for entry in devices[0].entries] == ["request", "response"] * attempts
    assert [device.entries for device in devices[1:]] == [devices[0].entries] * added


async def test_no_proposal_or_rejection_precedes_request_audit() -> None:
    taken, began = asyncio.Event(), []

    class Slow(RecordingAuditDevice):
        async def record(self, entry: bytes) -> None:
            began.append(entry_of(entry).type)
            await taken.wait()
            await super().record(entry)

    node, _ = await audited(Slow())
    write = asyncio.create_task(node.ask("update", "secret/data/x", {"data": {}}))
    refused = asyncio.create_task(node.ask("update", "secret/data/y", {"data": {}, "options": {"cas": 7}}))
    for _ in range(50):
        await asyncio.sleep(0)
    assert began == ["request"] * 2
    assert not node.consensus.proposed
    assert not refused.done()
    taken.set()
    await write
    with pytest.raises(Conflict):
        await refused


async def test_replayed_response_requires_request_audit() -> None:
    class FailsOnce(RecordingAuditDevice):
        fails = False

        async def record(self, entry: bytes) -> None:
            if self.fails:
                self.fails = False
                raise OSError("disk full")
            await super().record(entry)

    device = FailsOnce()
    node, _ = await audited(device)
    write = node.request("update", "secret/data/x", {"data": {}}, request_id=request_id(1))
    await node.core.handle(write)
    device.fails = True
    with pytest.raises(AuditFailed):
        await node.core.handle(write)


async def test_response_audit_failure_withholds_response() -> None:
    device = RecordingAuditDevice()
    node, _ = await audited(device)
    await node.ask("update", "secret/data/x", {"data": {"a": "b"}})
    device.failing_from = 3
    with pytest.raises(AuditFailed):
        await node.ask("read", "secret/data/x")
    assert [entry.type for entry in device.entries] == ["request", "response", "request"]


async def test_write_with_failed_response_audit_applies_once_with_unknown_outcome() -> None:
    device = RecordingAuditDevice()
    device.failing_from = 1
    node, _ = await audited(device)
    with pytest.raises(OutcomeUnknown):
        await node.ask("update", "secret/data/x", {"data": {}}, request_id=request_id(1))
    device.failing_from = 1_000
    answer = await node.ask("update", "secret/data/x", {"data": {}}, request_id=request_id(1))
    assert answer["version"] == 1


@pytest.mark.parametrize("error", [OutcomeUnknown("x"), Corruption("x")])
async def test_an_audit_that_fails_hides_neither_an_unknown_outcome_nor_a_fatal_error(error: HoldfastError) -> None:
    device = RecordingAuditDevice()
    device.failing_from = 1
    node, _ = await audited(device)

    async def propose(
        batch: Batch, *, timeout_s: float, stable_at: int | None = None, may_wait: bool = False
    ) -> NoReturn:
        raise error

    node.consensus.propose = propose  # type: ignore[method-assign]
    with pytest.raises(type(error)):
        await node.ask("update", "secret/data/x", {"data": {}})


def test_unaudited_server_operation_has_unknown_outcome() -> None:
    async def main(error: HoldfastError | None, expected: type[HoldfastError]) -> None:
        device = RecordingAuditDevice()
        device.failing_from = 1
        node, _ = await audited(device)

        async def operate() -> None:
            async with node.core.allowed(node.request("update", "sys/step-down")):
                if error is not None:
                    raise error

        with pytest.raises(expected):
            await operate()

    for error, expected in (
        (None, OutcomeUnknown),
        (OutcomeUnknown("x"), OutcomeUnknown),
        (Corruption("x"), Corruption),
        (NotFound("x"), AuditFailed),
    ):
        asyncio.run(main(error, expected))


async def test_blocked_device_does_not_delay_requests_while_another_works() -> None:
    async def main() -> None:
        good, bad = RecordingAuditDevice("good"), RecordingAuditDevice("bad")
        bad.failing_from = 0
        node, failures = await audited(Blocked(), bad, good, deadline_s=3600.0)
        await node.ask("update", "secret/data/x", {"data": {}})
        assert [entry.type for entry in good.entries] == ["request", "response"]
        assert ("bad", "OSError") in failures

    await main()
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        task.cancel()


async def test_sole_blocked_device_fails_request_at_deadline() -> None:
    node, failures = await audited(Blocked(), deadline_s=0.01)
    with pytest.raises(AuditFailed):
        await node.ask("read", "sys/mounts")
    assert ("blocked", "TimeoutError") in failures


async def test_overloaded_device_fails_immediately(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.core.audit.broker.PENDING_PER_DEVICE_MAX", 0)
    node, failures = await audited(RecordingAuditDevice(), deadline_s=3600.0)
    with pytest.raises(AuditFailed):
        await node.ask("read", "sys/mounts")
    assert failures[0] == ("recording", "Overloaded")


@virtual
async def test_timed_out_request_is_audited() -> None:
    class Slow(RecordingAuditDevice):
        async def record(self, entry: bytes) -> None:
            self.entries.append(entry_of(entry))
            if len(self.entries) == 1:
                await asyncio.Event().wait()

    async def main() -> None:
        device = Slow()
        node, _ = await audited(device)
        with pytest.raises(Unavailable):
            await node.ask("update", "secret/data/x", {"data": {}}, timeout_s=0.01)
        assert device.entries[-1].error == "UNAVAILABLE"

    await main()
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        task.cancel()


class BatchingDevice(RecordingAuditDevice):
    """Records the entries of one event loop iteration as a batch."""

    def __init__(self) -> None:
        super().__init__("together")
        self.turns: list[list[tuple[str, str]]] = []
        self.gate = asyncio.Event()
        self.gate.set()
        self.reached = asyncio.Event()

    async def record_all(self, entries: Sequence[bytes]) -> None:
        self.reached.set()
        await self.gate.wait()
        if len(self.entries) >= self.failing_from:
            raise OSError("disk full")
        self.entries += map(entry_of, entries)
        self.turns.append([(entry.type, entry.request_id) for entry in map(entry_of, entries)])


async def test_read_entries_are_batched_per_loop_iteration() -> None:
    device = BatchingDevice()
    node, _ = await audited(device)
    await node.ask("update", "secret/data/x", {"data": {"a": "b"}}, id="w")
    assert device.turns == [[("request", "w")], [("response", "w")]]
    await node.ask("read", "secret/data/x")  # caches the decision
    await asyncio.gather(*(node.ask("read", "secret/data/x", id=str(number)) for number in range(3)))
    assert device.turns[3:] == [[(kind, str(number)) for number in range(3) for kind in ("request", "response")]]
    device.failing_from = 0
    answers = await asyncio.gather(*(node.ask("read", "secret/data/x") for _ in range(3)), return_exceptions=True)
    assert [type(answer) for answer in answers] == [AuditFailed] * 3


async def test_seal_during_audit_withholds_response() -> None:
    device = BatchingDevice()
    node, _ = await audited(device)
    await node.ask("update", "secret/data/x", {"data": {"password": "hunter2"}})
    device.gate.clear()
    reading = asyncio.create_task(node.ask("read", "secret/data/x"))
    device.reached.clear()
    await device.reached.wait()
    node.sealed = True
    node.barrier.close()
    node.core.clear_caches()
    device.gate.set()
    with pytest.raises(Sealed):
        await reading


@pytest.mark.parametrize("together", [False, True])
async def test_cancelled_read_is_audited(together: bool) -> None:
    class Slow(NotesEngine):
        def paths(self) -> Sequence[PathSpec]:
            async def hang(ctx: HandlerContext, view: StorageView) -> Response:
                reached.set()
                await asyncio.Event().wait()
                return Response()

            return [PathSpec("x", {Operation.READ: OperationSpec(hang, "Hangs.")})]

    reached = asyncio.Event()
    device = BatchingDevice()
    node = await CoreNode(audit=AuditBroker([device]), engines=[Slow()]).bootstrap()
    await node.ask("update", "sys/mounts/n", {"type": "notes"})
    device.turns.clear()
    asked = node.request("read", "n/x", id="r")
    reading = asyncio.ensure_future(node.core.read_all([asked]) if together else node.core.handle(asked))
    await reached.wait()
    reading.cancel()
    await asyncio.wait([reading])
    await node.core._intake.audit.close()
    assert device.turns == [[("request", "r")]]


async def test_gateway_operation_is_audited_with_outcome() -> None:
    device = RecordingAuditDevice()
    node, _ = await audited(device)

    async def fail() -> None:
        async with node.core.allowed(node.request("update", "sys/step-down")) as caller:
            assert caller.policies == ("root",)
            raise NotFound("x")

    with pytest.raises(NotFound):
        await fail()
    assert [(entry.type, entry.path, entry.error) for entry in device.entries] == [
        ("request", "sys/step-down", ""),
        ("response", "sys/step-down", "NOT_FOUND"),
    ]


def test_duplicate_device_name_is_rejected() -> None:
    with pytest.raises(ValueError, match="the same name"):
        AuditBroker([RecordingAuditDevice(), RecordingAuditDevice()])


async def test_close_waits_for_pending_entries() -> None:
    slow = RecordingAuditDevice("slow")
    node, _ = await audited(RecordingAuditDevice("quick"), slow)
    await node.ask("read", "sys/mounts")
    await node.core._intake.audit.close()
    assert len(slow.entries) == 2


@pytest.mark.parametrize("operation", ["read", "update"])
async def test_denial_consumes_a_token_use_only_after_it_is_audited(operation: str) -> None:
    device = RecordingAuditDevice()
    node = await CoreNode(audit=AuditBroker([device])).bootstrap()
    token = await node.token_by("auth/token/create", {"policies": ["default"], "num_uses": 5})
    device.entries.clear()
    device.failing_from = 0
    with pytest.raises(AuditFailed):
        await node.ask(operation, "secret/data/x", token=token)
    device.failing_from = 100
    with pytest.raises(PermissionDenied):
        await node.ask(operation, "secret/data/x", token=token)
    assert [(entry.type, entry.error) for entry in device.entries] == [
        ("request", "PERMISSION_DENIED"),
        ("response", "PERMISSION_DENIED"),
    ]
    assert (await node.ask("update", "auth/token/lookup", {"token": token}))["num_uses"] == 4
