"""Keyring rotation: stored data stays readable, and no write commits under an old key."""

import asyncio

import pytest
from support.node.local_consensus import Fault, LocalConsensus
from support.node.seal_managers import BOOTSTRAP_PATH, BOOTSTRAP_VALUE, manager_of, open_node, stream, unsealed

from holdfast.cluster.raft.consensus import Applied, Conflicted
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.cluster.seal.rotation import drop_terms, key_term, rotate
from holdfast.cluster.seal.seal import SealManager
from holdfast.proto.errors import Conflict, Corruption, NotLeader, OutcomeUnknown, Sealed
from holdfast.storage import envelope
from holdfast.storage.batch import Batch, Precondition, Put
from holdfast.storage.keyring import Keyring
from holdfast.storage.transaction import Transaction

NOW_MS = 1_800_000_000_000


async def turn(consensus: LocalConsensus, manager: SealManager, seed: str = "rotation") -> None:
    await rotate(consensus, manager, random_bytes=stream(seed), now_ms=NOW_MS)


async def put(consensus: LocalConsensus, manager: SealManager, path: str, value: bytes) -> None:
    transaction = Transaction(consensus, manager.barrier)
    transaction.put(path, value)
    assert isinstance(await consensus.propose(transaction.batch(), timeout_s=1), Applied)


async def test_rotation_adds_active_term_and_old_term_still_decrypts() -> None:
    async with open_node() as (consensus, manager, shares):
        await turn(consensus, manager)
        shown = key_term(manager)
        assert (shown.term, shown.installed_ms, shown.terms, shown.oldest) == (2, NOW_MS, 2, 1)
        await put(consensus, manager, "shared/new", b"value")
        barrier = manager.barrier
        record = consensus.records[barrier.physical("shared/new")]
        assert envelope.term_of(record.value) == 2
        assert await Transaction(consensus, barrier).get(BOOTSTRAP_PATH) == BOOTSTRAP_VALUE
        restarted = consensus.restarted()
        again = await manager_of(restarted, seed="again")
        await unsealed(again, shares)
        assert await Transaction(restarted, again.barrier).get("shared/new") == b"value"
        await again.close()


async def test_record_applied_with_new_keyring_decrypts() -> None:
    async with open_node() as (consensus, manager, shares):
        follower = consensus.restarted()
        lagging = await manager_of(follower, seed="follower")
        await unsealed(lagging, shares)
        barrier = lagging.barrier
        before = len(consensus.proposed)
        await turn(consensus, manager)
        await turn(consensus, manager, "second")
        await put(consensus, manager, "shared/new", b"value")
        for batch in consensus.proposed[before:]:  # without yielding, so the follower's task does not run
            follower.apply(batch)
        assert barrier.keyring.terms == (1,)
        assert await Transaction(follower, barrier).get("shared/new") == b"value"
        assert lagging.barrier.keyring.active_term == 3
        await lagging.close()


async def test_write_encrypted_before_rotation_is_not_applied_after_it() -> None:
    async with open_node() as (consensus, manager, _):
        transaction = Transaction(consensus, manager.barrier)
        transaction.put("shared/late", b"old term")
        late = transaction.batch()
        await turn(consensus, manager)
        assert await consensus.propose(late, timeout_s=1) == Conflicted(KEYRING_KEY)
        assert await Transaction(consensus, manager.barrier).get("shared/late") is None


async def test_a_transaction_that_began_before_a_rotation_writes_under_the_new_term() -> None:
    async with open_node() as (consensus, manager, _):
        transaction = Transaction(consensus, manager.barrier)
        assert await transaction.get(BOOTSTRAP_PATH) == BOOTSTRAP_VALUE
        await turn(consensus, manager)
        transaction.put("shared/new", b"value")
        assert isinstance(await consensus.propose(transaction.batch(), timeout_s=1), Applied)
        key = manager.barrier.physical("shared/new")
        assert envelope.term_of(consensus.records[key].value) == 2


async def test_concurrent_rotations_each_add_a_term() -> None:
    async with open_node() as (consensus, manager, _):
        await asyncio.gather(*(turn(consensus, manager, f"rotation {n}") for n in range(4)))
        assert key_term(manager).term == 5


@pytest.mark.parametrize(
    ("fault", "error", "term"),
    [
        (Fault.NOT_LEADER, NotLeader, 1),
        (Fault.LOST_PROPOSAL, OutcomeUnknown, 1),
        (Fault.LOST_REPLY, OutcomeUnknown, 2),
    ],
)
async def test_failed_rotation_leaves_keyring_intact(fault: Fault, error: type[Exception], term: int) -> None:
    async with open_node() as (consensus, manager, _):
        consensus.fail_next(fault)
        with pytest.raises(error):
            await turn(consensus, manager)
        await manager.refresh()
        assert key_term(manager).term == term
        await put(consensus, manager, "shared/new", b"value")
        assert await Transaction(consensus, manager.barrier).get("shared/new") == b"value"


async def test_sealed_node_rejects_rotation() -> None:
    async with open_node() as (consensus, manager, _):
        manager.seal("test")
        before = consensus.records[KEYRING_KEY]
        with pytest.raises(Sealed):
            await turn(consensus, manager)
        assert consensus.records[KEYRING_KEY] == before


async def test_term_is_dropped_only_while_its_proof_holds() -> None:
    async with open_node() as (consensus, manager, _):
        await turn(consensus, manager)
        await put(consensus, manager, BOOTSTRAP_PATH, b"under the new term")
        key = manager.barrier.physical(BOOTSTRAP_PATH)
        proof = Precondition(key, consensus.records[key].revision)
        with pytest.raises(Conflict):
            await drop_terms(
                consensus, manager, {1}, random_bytes=stream("drop"), guard=Precondition(key, proof.revision - 1)
            )
        assert manager.barrier.keyring.terms == (1, 2)
        await drop_terms(consensus, manager, {1}, random_bytes=stream("drop"), guard=proof)
        assert manager.barrier.keyring.terms == (2,)
        assert await Transaction(consensus, manager.barrier).get(BOOTSTRAP_PATH) == b"under the new term"


async def test_record_with_unknown_key_term_raises_corruption() -> None:
    async with open_node() as (consensus, manager, _):
        key = manager.barrier.physical(BOOTSTRAP_PATH)
        value = consensus.records[key].value
        consensus.corrupt(key, value[:1] + (9).to_bytes(4, "big") + value[5:])
        with pytest.raises(Corruption, match="key term 9"):
            await Transaction(consensus, manager.barrier).get(BOOTSTRAP_PATH)


async def test_foreign_keyring_is_not_adopted() -> None:
    async with open_node() as (consensus, manager, _):
        foreign = manager.with_root_key(Keyring.generate(stream("foreign")).wrap)
        consensus.apply(Batch(puts=(Put(KEYRING_KEY, foreign),)))
        with pytest.raises(Corruption, match="another cluster"):
            await manager.refresh()
