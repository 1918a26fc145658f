"""The leader's key manager: automatic rotation, encryption counts and re-encryption."""

import asyncio

import msgspec
import pytest
from support.node.local_consensus import Fault, LocalConsensus
from support.node.seal_managers import (
    BOOTSTRAP_PATH,
    BOOTSTRAP_VALUE,
    Clock,
    manager_of,
    open_node,
    stream,
    unsealed,
)

from holdfast.cluster.raft.consensus import Applied, Role
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import key_policy, reencryption, usage
from holdfast.cluster.seal.key_manager import IDLE_S, KeyManager
from holdfast.cluster.seal.key_policy import KeyPolicy
from holdfast.cluster.seal.reencryption import Reencryption
from holdfast.cluster.seal.rotation import key_term, rotate
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.usage import BLOCK, SLACK, EncryptionCount
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, OutcomeUnknown
from holdfast.storage import envelope
from holdfast.storage.batch import MAX_BATCH_BYTES
from holdfast.storage.transaction import Transaction


async def put(consensus: LocalConsensus, manager: SealManager, path: str, value: bytes) -> None:
    transaction = Transaction(consensus, manager.barrier)
    transaction.put(path, value)
    assert isinstance(await consensus.propose(transaction.batch(), timeout_s=1), Applied)


async def set_policy(consensus: LocalConsensus, manager: SealManager, policy: KeyPolicy) -> None:
    transaction = Transaction(consensus, manager.barrier)
    await key_policy.store(transaction, policy)
    assert isinstance(await consensus.propose(transaction.batch(), timeout_s=1), Applied)


def keeper_of(
    consensus: LocalConsensus,
    manager: SealManager,
    clock: Clock,
    *,
    block: int = BLOCK,
    rotations: list[str] | None = None,
) -> KeyManager:
    return KeyManager(
        consensus,
        manager,
        runtime=Runtime(random_bytes=stream("keeper"), wall_clock=clock),
        on_rotation=lambda _term, why: (rotations if rotations is not None else []).append(why),
        block=block,
    )


async def test_key_rotates_at_its_interval() -> None:
    async with open_node() as (consensus, manager, _):
        clock, rotations = Clock(), []
        keeper = keeper_of(consensus, manager, clock, rotations=rotations)
        await set_policy(consensus, manager, KeyPolicy(interval_s=7200, reencrypt=False))
        for hours, term in ((1, 1), (2.1, 2), (3, 2), (4.2, 3)):
            clock.now_s = 1_800_000_000.0 + hours * 3600
            await keeper.step()
            assert key_term(manager).term == term
        assert rotations == ["age", "age"]


async def test_key_from_the_future_rotates_once() -> None:
    async with open_node() as (consensus, manager, _):
        clock = Clock()
        keeper = keeper_of(consensus, manager, clock)
        await set_policy(consensus, manager, KeyPolicy(interval_s=7200, reencrypt=False))
        clock.now_s -= 1e7
        for _ in range(3):
            await keeper.step()
        assert key_term(manager).term == 2


async def test_key_rotates_before_encryption_limit() -> None:
    async with open_node() as (consensus, manager, _):
        rotations: list[str] = []
        keeper = keeper_of(consensus, manager, Clock(), rotations=rotations)
        await set_policy(consensus, manager, KeyPolicy(max_encryptions=key_policy.ENCRYPTIONS_MIN, reencrypt=False))
        barrier = manager.barrier
        while not rotations:
            barrier._encryptions += BLOCK // 4
            await keeper.step()
            assert barrier.encryptions <= key_policy.ENCRYPTIONS_MIN
        assert rotations == ["count"]
        assert key_term(manager).term == 2
        await keeper.step()
        assert await usage.reserved(Transaction(consensus, barrier), 2) == BLOCK + SLACK


async def test_a_higher_limit_does_not_delay_rotation() -> None:
    async with open_node() as (consensus, manager, _):
        keeper = keeper_of(consensus, manager, Clock())
        policy = KeyPolicy(max_encryptions=key_policy.VAULT_ENCRYPTIONS_MAX)
        assert [keeper._due(policy, reserved) for reserved in (2**30, 2**31)] == ["", "count"]


async def test_encryption_count_survives_leaders_and_never_undercounts() -> None:
    async with open_node() as (consensus, manager, _):
        used = 0
        for _ in range(4):
            count = EncryptionCount(consensus, manager, block=100, slack=10)
            before = manager.barrier.encryptions
            for n in range(300):
                await put(consensus, manager, "shared/x", b"%d" % n)
                total = await count.step()
                assert used + manager.barrier.encryptions - before <= total
            used += manager.barrier.encryptions - before
            consensus.set_role(Role.LEADER)  # another term of leadership
        assert await usage.reserved(Transaction(consensus, manager.barrier), 1) < used + 4 * 300


async def test_encryption_count_survives_seal_without_leader_change() -> None:
    async with open_node() as (consensus, manager, shares):
        count, used, total = EncryptionCount(consensus, manager, block=100, slack=10), 0, 0
        for _ in range(4):
            for n in range(120):
                total = await count.step()
                await put(consensus, manager, "shared/x", b"%d" % n)
            used += manager.barrier.encryptions
            manager.seal("test")
            await unsealed(manager, shares)
        assert used <= total


async def test_full_keyring_is_reencrypted_before_rotation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with open_node() as (consensus, manager, _):
        for module in ("holdfast.storage.keyring", "holdfast.cluster.seal.key_manager"):
            monkeypatch.setattr(f"{module}.TERMS_MAX", 3)
        clock, rotations = Clock(), []
        keeper = keeper_of(consensus, manager, clock, rotations=rotations)
        await set_policy(consensus, manager, KeyPolicy(interval_s=3600, reencrypt=False))
        for _ in range(2):
            clock.now_s += 3601
            await keeper.step()
        clock.now_s += 3601
        with pytest.raises(FailedPrecondition):
            await keeper.step()
        await set_policy(consensus, manager, KeyPolicy(interval_s=3600, keep_terms=1))
        while (at := await reencryption.load(Transaction(consensus, manager.barrier))) is None or not at.finished_ms:
            await keeper.step()
        consensus.cluster_time_ms += reencryption.REQUESTS_GONE_MS
        await keeper.step()
        assert rotations == ["age"] * 3
        assert manager.barrier.keyring.terms == (3, 4)


@pytest.mark.parametrize("counted", [True, False], ids=["counted", "taken before the first count"])
async def test_key_rotates_after_restore_rolls_back_encryption_count(counted: bool) -> None:
    async with open_node() as (consensus, manager, _):
        rotations: list[str] = []
        keeper = keeper_of(consensus, manager, Clock(), rotations=rotations)
        await set_policy(consensus, manager, KeyPolicy(reencrypt=False))
        snapshot = dict(consensus.records)
        for _ in range(3):
            await keeper.step()
        assert not rotations
        consensus.restore(dict(consensus.records) if counted else snapshot)
        await manager.refresh()
        for _ in range(3):
            await keeper.step()
        assert rotations == ["restore"]
        assert key_term(manager).term == 2


async def test_lost_reservation_is_repeated() -> None:
    async with open_node() as (consensus, manager, _):
        count = EncryptionCount(consensus, manager, block=100, slack=10)
        for fault in (Fault.LOST_PROPOSAL, Fault.LOST_REPLY):
            consensus.fail_next(fault)
            with pytest.raises(OutcomeUnknown):
                await count.step()
        assert await count.step() == 220


async def test_rotation_reencrypts_all_data_and_drops_old_term() -> None:
    async with open_node() as (consensus, manager, shares):
        for number in range(300):
            await put(consensus, manager, f"shared/{number}", b"%d" % number)
        await put(consensus, manager, "shared/large", b"x" * (MAX_BATCH_BYTES - 200))
        await set_policy(consensus, manager, KeyPolicy(keep_terms=1))
        await rotate(consensus, manager, random_bytes=stream("rotation"), now_ms=1)
        keeper = keeper_of(consensus, manager, Clock())
        while await keeper.step() != IDLE_S:
            pass
        at = await reencryption.load(Transaction(consensus, manager.barrier))
        assert at is not None
        assert at.finished_ms
        assert at.rewritten >= 300
        assert manager.barrier.keyring.terms == (1, 2), "request ids from before are still remembered"
        consensus.cluster_time_ms += reencryption.REQUESTS_GONE_MS
        await keeper.step()
        assert manager.barrier.keyring.terms == (2,)
        restarted = consensus.restarted()
        again = await manager_of(restarted, seed="again")
        await unsealed(again, shares)
        transaction = Transaction(restarted, again.barrier)
        for number in range(300):
            assert await transaction.get(f"shared/{number}") == b"%d" % number
        assert await transaction.get("shared/large") == b"x" * (MAX_BATCH_BYTES - 200)
        assert await transaction.get(BOOTSTRAP_PATH) == BOOTSTRAP_VALUE
        await again.close()


async def test_reencryption_preserves_concurrent_write() -> None:
    async with open_node() as (consensus, manager, _):
        await put(consensus, manager, "shared/x", b"old")
        await rotate(consensus, manager, random_bytes=stream("rotation"), now_ms=1)
        work = Reencryption(consensus, manager, runtime=Runtime(random_bytes=stream("work"), wall_clock=lambda: 0.001))
        await work.step(KeyPolicy())
        step = asyncio.ensure_future(work.step(KeyPolicy()))
        late = consensus.propose

        async def racing(batch, *, timeout_s: float):
            consensus.propose = late  # type: ignore[method-assign]
            await put(consensus, manager, "shared/x", b"new")
            return await late(batch, timeout_s=timeout_s)

        consensus.propose = racing  # type: ignore[method-assign]
        assert await step == 0
        while await work.step(KeyPolicy()) is not None:
            pass
        assert await Transaction(consensus, manager.barrier).get("shared/x") == b"new"


async def test_next_leader_resumes_reencryption() -> None:
    async with open_node() as (consensus, manager, _):
        for number in range(50):
            await put(consensus, manager, f"shared/{number}", b"v")
        await rotate(consensus, manager, random_bytes=stream("rotation"), now_ms=1)
        first = Reencryption(
            consensus, manager, runtime=Runtime(random_bytes=stream("a"), wall_clock=lambda: 0.001), page=10
        )
        for _ in range(3):
            await first.step(KeyPolicy())
        before = await reencryption.load(Transaction(consensus, manager.barrier))
        assert before is not None
        assert 0 < before.rewritten < 50
        second = Reencryption(
            consensus, manager, runtime=Runtime(random_bytes=stream("b"), wall_clock=lambda: 0.001), page=10
        )
        while await second.step(KeyPolicy()) is not None:
            pass
        after = await reencryption.load(Transaction(consensus, manager.barrier))
        assert after is not None
        assert after.rewritten > before.rewritten
        assert after.scanned <= len(consensus.records) + 1
        assert {envelope.term_of(r.value) for k, r in consensus.records.items() if k[:1] == b"s"} == {2}


async def test_policy_can_disable_reencryption() -> None:
    async with open_node() as (consensus, manager, _):
        await rotate(consensus, manager, random_bytes=stream("rotation"), now_ms=1)
        work = Reencryption(consensus, manager, runtime=Runtime(random_bytes=stream("work"), wall_clock=lambda: 0.001))
        assert await work.step(KeyPolicy(reencrypt=False)) is None
        key = manager.barrier.physical(BOOTSTRAP_PATH)
        assert envelope.term_of(consensus.records[key].value) == 1
        await work.step(KeyPolicy())
        await work.step(KeyPolicy(reencrypt=False))  # a running pass stops too
        assert envelope.term_of(consensus.records[key].value) == 1
        await work.step(KeyPolicy())
        assert envelope.term_of(consensus.records[key].value) == 2


@pytest.mark.parametrize("role", [Role.FOLLOWER, Role.CANDIDATE])
async def test_key_manager_is_idle_on_follower_or_sealed_node(role: Role) -> None:
    async with open_node() as (consensus, manager, _):
        keeper = keeper_of(consensus, manager, Clock())
        before = len(consensus.proposed)
        consensus.set_role(role, leader_id="node-2")
        assert await keeper.step() == IDLE_S
        consensus.set_role(Role.LEADER)
        manager.seal("test")
        assert await keeper.step() == IDLE_S
        assert len(consensus.proposed) == before


@pytest.mark.parametrize(
    ("change", "field"),
    [
        ({"interval_s": 5}, "interval"),
        ({"max_encryptions": key_policy.VAULT_ENCRYPTIONS_MAX + 1}, "max_encryptions"),
        ({"max_encryptions": 5}, "max_encryptions"),
        ({"rate": 0}, "rate"),
        ({"keep_terms": 0}, "keep_terms"),
    ],
)
async def test_out_of_range_rotation_policy_is_rejected(change: dict[str, int], field: str) -> None:
    async with open_node() as (consensus, manager, _):
        transaction = Transaction(consensus, manager.barrier)
        with pytest.raises(InvalidArgument) as refused:
            await key_policy.store(transaction, msgspec.structs.replace(KeyPolicy(), **change))
        assert refused.value.field == field
        assert not transaction.writes
