"""A write under a request id takes effect once, whatever happens to its replies."""

import asyncio
import secrets
from typing import Any

import pytest
from support.node.core_node import CoreNode, request_id
from support.node.lagging import lag_behind
from support.node.local_consensus import Fault
from support.virtual.suspension import Suspension

from holdfast.core.pipeline.idempotency import RETRY_AGE_MS_MAX
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.request import RequestId
from holdfast.core.scheduling.suspension import DRAIN_S, STOOD_S_MIN, SuspensionDetector
from holdfast.proto.errors import (
    Conflict,
    Corruption,
    FailedPrecondition,
    InvalidArgument,
    OutcomeUnknown,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.barrier import Barrier
from holdfast.storage.keyring import Keyring

PUT: dict[str, Any] = {"data": {"a": 1, "b": [2**80]}, "options": {}}


async def put(node: CoreNode, sequence: int, data: dict[str, Any] = PUT, **more: Any) -> Any:
    return await node.ask("update", "secret/data/x", data, request_id=request_id(sequence), **more)


async def versions(node: CoreNode) -> int:
    return int((await node.ask("read", "secret/metadata/x"))["current_version"])


async def test_retried_request_returns_first_response() -> None:
    node = await CoreNode().bootstrap()
    first = await put(node, 1)
    node.time += 30
    assert await put(node, 1) == first
    assert await put(node, 1, {"options": {}, "data": {"b": [2**80], "a": 1}}) == first  # order does not matter
    assert (await put(node, 2))["version"] == 2
    assert await versions(node) == 2
    assert len(node.consensus.proposed) == 2  # the retries were detected before evaluation


async def test_deposed_leader_replays_no_response_to_revoked_token() -> None:
    keyring = Keyring.generate(secrets.token_bytes)
    leader = await CoreNode(keyring=keyring).bootstrap()
    token = await leader.token_by("auth/token/create", {"policies": ["root"]})
    await put(leader, 1, token=token)
    deposed = CoreNode(leader.consensus.restarted(), keyring=keyring)
    assert (await put(deposed, 1, token=token))["version"] == 1
    lag_behind(deposed.consensus, leader.consensus)
    await leader.ask("update", "auth/token/revoke", {"token": token})
    with pytest.raises(Unauthenticated):
        await put(deposed, 1, token=token)


async def test_a_retry_after_a_lost_reply_takes_effect_once() -> None:
    node = await CoreNode().bootstrap()
    for sequence, fault in enumerate((Fault.LOST_REPLY, Fault.LOST_PROPOSAL), start=1):
        node.consensus.fail_next(fault)
        with pytest.raises(OutcomeUnknown):
            await put(node, sequence)
        assert (await put(node, sequence))["version"] == sequence
    assert await versions(node) == 2


async def test_late_first_attempt_is_deduplicated_against_retry() -> None:
    node = await CoreNode().bootstrap()
    node.consensus.fail_next(Fault.LATE)
    with pytest.raises(OutcomeUnknown):
        await put(node, 1)
    await put(node, 1)
    node.consensus.deliver_late()
    assert await versions(node) == 1


async def test_concurrent_attempts_apply_once() -> None:
    keyring = Keyring.generate(secrets.token_bytes)
    node = await CoreNode(keyring=keyring).bootstrap()
    other = CoreNode(node.consensus, keyring=keyring)  # another front end, with separate locks
    other.token = node.token
    answers = await asyncio.gather(*(put(which, 1) for which in (node, other, node, other)))
    assert all(answer == answers[0] for answer in answers)
    assert await versions(node) == 1


async def test_write_buffered_during_suspension_is_not_applied(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    machine = Suspension(monkeypatch)
    node = await CoreNode().bootstrap()
    get = node.consensus.get

    async def suspended(key: bytes) -> Any:
        machine.last(120)
        return await get(key)

    monkeypatch.setattr(node.consensus, "get", suspended)
    with pytest.raises(Unavailable):  # its first attempt took effect, and its record would be gone by now
        await put(node, 1)
    assert not node.consensus.proposed


@pytest.mark.parametrize("change", ["data", "path", "operation", "token"])
async def test_request_id_reuse_for_another_request_is_rejected(change: str) -> None:
    node = await CoreNode().bootstrap()
    await put(node, 1)
    request = {"operation": "update", "path": "secret/data/x", "data": PUT, "token": node.token}
    request |= {
        "data": {"data": {"data": {"a": 2}}},
        "path": {"path": "secret/data/y"},
        "operation": {"operation": "patch"},
        "token": {"token": "hfs.other"},
    }[change]
    with pytest.raises(Unauthenticated if change == "token" else InvalidArgument) as refusal:
        await node.ask(**request, request_id=request_id(1))  # type: ignore[arg-type]
    if change != "token":
        assert refusal.value.field == "request_id"
    assert await versions(node) == 1


async def test_retry_after_idempotency_window_is_rejected() -> None:
    node = await CoreNode().bootstrap()
    rid = request_id(1, age_ms=RETRY_AGE_MS_MAX)
    await node.ask("update", "secret/data/x", PUT, request_id=rid)
    rid = request_id(1, age_ms=RETRY_AGE_MS_MAX + 1)
    with pytest.raises(FailedPrecondition, match="check whether it took effect"):
        await node.ask("update", "secret/data/x", PUT, request_id=rid)


async def test_rejected_write_leaves_no_record() -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(Conflict):
        await put(node, 1, {"data": {}, "options": {"cas": 1}})
    await put(node, 2)
    assert (await put(node, 1, {"data": {}, "options": {"cas": 1}}))["version"] == 2


async def test_no_op_write_records_its_request_id() -> None:
    node = await CoreNode().bootstrap()
    assert await node.ask("delete", "secret/data/x", request_id=request_id(1)) is None
    await put(node, 2)
    assert await node.ask("delete", "secret/data/x", request_id=request_id(1)) is None
    assert (await node.ask("read", "secret/data/x"))["data"] == PUT["data"]


@pytest.mark.parametrize(
    "rid", [RequestId(b"short", 1), RequestId(bytes(16), -1), RequestId(bytes(16), 2**63), RequestId(bytes(16), 1, -1)]
)
async def test_malformed_ids_are_rejected(rid: RequestId) -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(InvalidArgument) as refusal:
        await node.ask("update", "secret/data/x", PUT, request_id=rid)
    assert refusal.value.field == "request_id"


async def test_plain_read_with_old_request_id_is_reevaluated() -> None:
    node = await CoreNode().bootstrap()
    for value in (1, 2):
        await node.ask("update", "secret/data/x", {"data": {"a": value}})
        assert (await node.ask("read", "secret/data/x", request_id=request_id(1)))["data"] == {"a": value}


def test_recorded_response_decrypts_only_under_its_request_id() -> None:
    from holdfast.core.pipeline.idempotency import Recorder
    from holdfast.core.request import Response

    barrier = Barrier(Keyring.generate(secrets.token_bytes), secrets.token_bytes)
    one, two = (Recorder(barrier, request_id(n), b"p" * 32) for n in (1, 2))
    record = asyncio.run(one.record(Response(data={"password": "marker"}, warnings=("w",))))
    assert b"marker" not in record.response
    assert asyncio.run(one.open(record.response)) == Response(data={"password": "marker"}, warnings=("w",))
    with pytest.raises(Corruption):
        asyncio.run(two.open(record.response))


def test_process_pause_is_detected_until_sockets_are_drained() -> None:
    now_s = [100.0]
    standstill = SuspensionDetector(lambda: now_s[0])
    assert standstill.waited_s() == 0.0
    standstill.poll()
    now_s[0] += STOOD_S_MIN
    assert standstill.waited_s() == 0.0, "a busy process"
    now_s[0] += 3600.0
    assert standstill.waited_s() == 3600.0
    now_s[0] += DRAIN_S / 2
    standstill.poll()
    assert standstill.waited_s() == 3600.0
    now_s[0] += DRAIN_S / 2
    assert standstill.waited_s() == 0.0


async def test_write_buffered_in_paused_node_must_be_resent() -> None:
    node = await CoreNode().bootstrap()
    node.waited_s = 3600.0
    with pytest.raises(Unavailable, match="suspended for 3600 s"):
        await put(node, 1)
    node.waited_s = 30.0
    await put(node, 1)
    with pytest.raises(Unavailable):
        await node.ask("update", "secret/data/x", PUT, request_id=request_id(1, age_ms=40_000))
    node.waited_s = 0.0
    await put(node, 1)
    assert await versions(node) == 1


async def test_retry_is_rejected_if_its_record_may_be_lost() -> None:
    node = await CoreNode().bootstrap()
    asked: list[int] = []

    def forgotten(age_ms: int) -> None:
        asked.append(age_ms)
        raise FailedPrecondition("not known here")

    node.set_role(ClusterRole(check_retry=forgotten))
    await put(node, 1)
    retry = RequestId(client=request_id(2).client, sequence=2, age_ms=7)
    with pytest.raises(FailedPrecondition, match="not known here"):
        await node.ask("update", "secret/data/x", PUT, request_id=retry)
    assert (asked, await versions(node)) == ([7], 1)
