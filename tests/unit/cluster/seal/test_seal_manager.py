"""A node's seal manager: states, errors, listeners and key disposal."""

import asyncio
import gc
import pickle

import pytest
from support.node.local_consensus import LocalConsensus
from support.node.seal_managers import (
    BOOTSTRAP_PATH,
    BOOTSTRAP_VALUE,
    initialized,
    manager_of,
    sealed_node,
    stream,
    unsealed,
)

from holdfast.cluster.raft.consensus import Applied, Role
from holdfast.cluster.seal.records import KEYRING_KEY, SEAL_KEY, decode_config
from holdfast.cluster.seal.shamir import combine
from holdfast.cluster.seal.shares import Shares, decode
from holdfast.cluster.seal.state import TRANSITIONS, SealEvent, SealState, SealStatus, advance
from holdfast.proto.errors import Corruption, Fatal, Sealed, ShareRejected, Uninitialized
from holdfast.storage.batch import Batch, Precondition, Put
from holdfast.storage.keyring import Keyring, link
from holdfast.storage.transaction import Transaction


async def settle() -> None:
    """Let the tasks that listeners woke run until they wait again."""
    for _ in range(20):
        await asyncio.sleep(0)


async def rotate(consensus: LocalConsensus, shares: Shares) -> None:
    """Rotate the keyring as another node's operator would."""
    cores = [decode(text).core for text in shares.texts[: shares.threshold]]
    root_key = decode_config(consensus.records[SEAL_KEY].value).unwrap(combine(cores))
    record = consensus.records[KEYRING_KEY]
    rotated = Keyring.unwrap(record.value, root_key).rotated(stream("rotation"))
    batch = Batch(
        puts=(Put(KEYRING_KEY, rotated.wrap(root_key)),), preconditions=(Precondition(KEYRING_KEY, record.revision),)
    )
    assert isinstance(consensus.apply(batch), Applied)


def test_seal_states_and_transitions() -> None:
    for state in SealState:
        for event in SealEvent:
            if (state, event) in TRANSITIONS:
                assert advance(state, event) is TRANSITIONS[state, event]
            else:
                with pytest.raises(AssertionError, match="cannot happen"):
                    advance(state, event)
    assert len(TRANSITIONS) == 3


async def test_uninitialized_state_is_reported_everywhere() -> None:
    consensus = LocalConsensus()
    manager = await manager_of(consensus)
    assert (manager.initialized, manager.sealed, consensus.eligible) == (False, True, False)
    with pytest.raises(Uninitialized):
        _ = manager.barrier
    with pytest.raises(Uninitialized):
        await manager.unseal("hfs1.whatever")
    manager.seal("nothing to seal")
    status = manager.reset_unseal()
    assert status == SealStatus(
        type="shamir",
        initialized=False,
        sealed=True,
        threshold=0,
        shares=0,
        progress=0,
        nonce="",
        cluster_name="demo",
        cluster_id="",
        node_id="node-1",
        last_seal_reason="",
        last_seal_time_s=None,
        role=Role.LEADER,
        leader_id="node-1",
        quorum_contact_age_s=0.0,
    )
    await manager.close()


async def test_shares_unseal_node_and_data() -> None:
    async with sealed_node() as (consensus, manager, shares):
        with pytest.raises(Sealed):
            _ = manager.barrier
        first = await manager.unseal(shares.texts[4])
        assert (first.sealed, first.progress, len(first.nonce)) == (True, 1, 32)
        second = await manager.unseal(shares.texts[1])
        assert (second.sealed, second.progress, second.nonce) == (True, 2, first.nonce)
        assert not consensus.eligible
        third = await manager.unseal(shares.texts[2])
        assert (third.sealed, third.progress, third.nonce) == (False, 0, "")
        assert consensus.eligible
        assert await Transaction(consensus, manager.barrier).get(BOOTSTRAP_PATH) == BOOTSTRAP_VALUE


async def test_share_for_unsealed_node_changes_nothing() -> None:
    async with sealed_node() as (_, manager, shares):
        await unsealed(manager, shares)
        status = await manager.unseal(shares.texts[0])
        assert (status.sealed, status.progress) == (False, 0)


async def test_concurrent_shares_unseal_once() -> None:
    async with sealed_node() as (_, manager, shares):
        changes: list[bool] = []
        manager.on_change(lambda status: changes.append(status.sealed))
        await asyncio.gather(*(manager.unseal(text) for text in shares.texts))
        assert (manager.sealed, changes, manager.status().progress) == (False, [False], 0)


@pytest.mark.parametrize("mistake", ["mistyped", "not_a_share", "repeated", "other_set"])
async def test_rejected_share_reports_reason_and_preserves_progress(mistake: str) -> None:
    async with sealed_node() as (_, manager, shares):
        other = await manager_of(LocalConsensus(), seed="another cluster")
        foreign = (await initialized(other)).texts[1]
        await other.close()
        text = shares.texts[1]
        wrong = {
            "mistyped": text[:-1] + ("A" if text[-1] != "A" else "B"),
            "not_a_share": "hello",
            "repeated": shares.texts[0],
            "other_set": foreign,
        }[mistake]
        await manager.unseal(shares.texts[0])
        with pytest.raises(ShareRejected) as caught:
            await manager.unseal(wrong)
        assert caught.value.details == {"kind": mistake}
        assert wrong not in str(caught.value)
        assert manager.status().progress == 1


async def test_reset_discards_submitted_shares() -> None:
    async with sealed_node() as (_, manager, shares):
        await manager.unseal(shares.texts[0])
        assert manager.reset_unseal().progress == 0
        await manager.unseal(shares.texts[0])
        assert manager.status().progress == 1


async def test_seal_removes_keys_from_requests_in_flight() -> None:
    async with sealed_node() as (consensus, manager, shares):
        await unsealed(manager, shares)
        barrier = manager.barrier
        manager.seal("an operator sealed it")
        with pytest.raises(Sealed):
            barrier.encrypt(b"s", b"value")
        with pytest.raises(Sealed):
            _ = manager.barrier
        status = manager.status()
        assert (status.sealed, status.initialized) == (True, True)
        assert (status.last_seal_reason, status.last_seal_time_s) == ("an operator sealed it", 1_800_000_000.0)
        assert not consensus.eligible


async def test_repeated_seal_discards_shares_and_keeps_first_reason() -> None:
    async with sealed_node() as (_, manager, shares):
        await unsealed(manager, shares)
        manager.seal("first")
        await manager.unseal(shares.texts[0])
        manager.seal("second")
        status = manager.status()
        assert (status.last_seal_reason, status.progress, status.nonce) == ("first", 0, "")
        await unsealed(manager, shares)


async def test_no_object_on_the_heap_refers_to_a_key_or_share_after_sealing() -> None:
    async with sealed_node() as (consensus, manager, shares):
        config = decode_config(consensus.records[SEAL_KEY].value)
        await unsealed(manager, shares)
        assert manager._keys is not None
        root_key = manager._keys._root_key
        await manager.unseal(shares.texts[0])
        manager.seal("test")
        gc.collect()
        assert manager._keys is None
        assert manager._progress is not None
        assert manager._progress._submitted == {}
        holders = [holder for holder in gc.get_referrers(root_key) if holder is not globals()]
        assert not [holder for holder in holders if type(holder).__module__.startswith("holdfast")]
        assert config.wrapped_root_key  # stored data is unchanged


async def test_listeners_are_notified_after_each_state_change() -> None:
    consensus = LocalConsensus()
    manager = await manager_of(consensus)
    heard: list[tuple[bool, bool, bool]] = []
    unsubscribe = manager.on_change(
        lambda status: heard.append((status.initialized, status.sealed, consensus.eligible))
    )
    shares = await initialized(manager)
    await unsealed(manager, shares)
    manager.seal("test")
    assert heard == [(True, True, False), (True, False, True), (True, True, False)]
    unsubscribe()
    await unsealed(manager, shares)
    assert len(heard) == 3
    await manager.close()


async def test_node_detects_remote_init_and_unseals_with_same_shares() -> None:
    leader, follower = LocalConsensus("node-1"), LocalConsensus("node-2", role=Role.FOLLOWER, leader_id="node-1")
    leader.attach(follower)
    there, here = await manager_of(leader), await manager_of(follower, seed="here")
    shares = await initialized(there)
    await settle()
    assert (here.initialized, here.sealed) == (True, True)
    assert here.status().cluster_id == there.status().cluster_id
    await unsealed(here, shares)
    assert await Transaction(follower, here.barrier).get(BOOTSTRAP_PATH) == BOOTSTRAP_VALUE
    assert there.sealed
    await there.close()
    await here.close()


async def test_restarted_node_is_sealed_and_can_be_unsealed() -> None:
    async with sealed_node() as (consensus, manager, shares):
        await unsealed(manager, shares)
        restarted = consensus.restarted()
        again = await manager_of(restarted, seed="again")
        assert (again.initialized, again.sealed, restarted.eligible) == (True, True, False)
        assert again.status().last_seal_reason == ""
        await unsealed(again, shares)
        assert await Transaction(restarted, again.barrier).get(BOOTSTRAP_PATH) == BOOTSTRAP_VALUE
        await again.close()


async def test_barrier_holders_see_rotated_keyring() -> None:
    async with sealed_node() as (consensus, manager, shares):
        await unsealed(manager, shares)
        barrier = manager.barrier
        key = barrier.physical("shared/new")
        written_before = barrier.encrypt(key, b"old term")
        await rotate(consensus, shares)
        await settle()
        assert manager.barrier is barrier
        assert barrier.decrypt(key, written_before) == b"old term"
        assert barrier.encrypt(key, b"new term")[1:5] != written_before[1:5]
        manager.seal("test")
        with pytest.raises(Sealed):
            barrier.physical("shared/new")


async def test_shares_of_replaced_set_are_discarded() -> None:
    async with sealed_node() as (consensus, manager, shares):
        await manager.unseal(shares.texts[0])
        elsewhere = LocalConsensus()
        other = await manager_of(elsewhere, seed="after a rekey")
        await initialized(other)
        await other.close()
        consensus.apply(Batch(puts=(Put(SEAL_KEY, elsewhere.records[SEAL_KEY].value),)))
        await settle()
        assert (manager.status().progress, manager.status().nonce) == (0, "")
        with pytest.raises(ShareRejected) as caught:
            await manager.unseal(shares.texts[1])
        assert caught.value.details == {"kind": "other_set"}


async def test_node_catches_up_on_missed_rekey_before_checking_shares(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with sealed_node() as (consensus, manager, _):
        elsewhere = LocalConsensus()
        other = await manager_of(elsewhere, seed="after a rekey")
        new = await initialized(other)
        await other.close()

        async def catch_up(*, timeout_s: float) -> int:
            for key in (SEAL_KEY, KEYRING_KEY):
                consensus.apply(Batch(puts=(Put(key, elsewhere.records[key].value),)))
            return consensus.applied_index

        monkeypatch.setattr(consensus, "read_barrier", catch_up)
        await unsealed(manager, new)


async def test_foreign_share_without_leader_is_rejected_with_possible_cause() -> None:
    async with sealed_node() as (consensus, manager, shares):
        other = await manager_of(LocalConsensus(), seed="after a rekey")
        foreign = (await initialized(other)).texts[0]
        await other.close()
        consensus.set_role(Role.FOLLOWER)
        with pytest.raises(ShareRejected, match=f"{shares.set_id.hex()}.*rekeyed since.*majority") as caught:
            await manager.unseal(foreign)
        assert caught.value.details == {"kind": "other_set"}
        await unsealed(manager, shares)


async def test_unseal_with_damaged_keyring_raises_corruption() -> None:
    async with sealed_node() as (consensus, manager, shares):
        stored = consensus.records[KEYRING_KEY].value
        consensus.corrupt(KEYRING_KEY, stored[:-1] + bytes((stored[-1] ^ 1,)))
        await manager.unseal(shares.texts[0])
        await manager.unseal(shares.texts[1])
        with pytest.raises(Corruption):
            await manager.unseal(shares.texts[2])
        assert (manager.sealed, consensus.eligible, manager.status().progress) == (True, False, 0)


@pytest.mark.parametrize("missing", [KEYRING_KEY, SEAL_KEY], ids=["keyring", "seal"])
async def test_missing_seal_or_keyring_record_raises_corruption(missing: bytes) -> None:
    async with sealed_node() as (consensus, manager, shares):
        del consensus.records[missing]
        with pytest.raises(Corruption):
            await unsealed(manager, shares)
        assert manager.sealed


async def test_a_damaged_record_at_start_is_corruption() -> None:
    async with sealed_node() as (consensus, _, _):
        restarted = consensus.restarted()
        restarted.corrupt(SEAL_KEY, b"\x01damaged")
        with pytest.raises(Corruption):
            await manager_of(restarted)


async def test_corrupt_replicated_record_seals_node_and_is_fatal() -> None:
    consensus, fatal = LocalConsensus(), list[Fatal]()
    manager = await manager_of(consensus, fatal=fatal)
    await unsealed(manager, await initialized(manager))
    consensus.apply(Batch(puts=(Put(KEYRING_KEY, b"damaged"),)))
    await settle()
    assert [type(error) for error in fatal] == [Corruption]
    assert manager.sealed
    assert not consensus.eligible
    await manager.close()


async def test_corruption_defaults_to_event_loop_exception_handler() -> None:
    async with sealed_node() as (consensus, manager, shares):
        told: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _loop, context: told.append(context["exception"]))
        await unsealed(manager, shares)
        consensus.apply(Batch(puts=(Put(KEYRING_KEY, b"damaged"),)))
        await settle()
        assert [type(error) for error in told] == [Corruption]
        assert manager.sealed


async def test_close_seals_and_unsubscribes() -> None:
    async with sealed_node() as (consensus, manager, shares):
        await unsealed(manager, shares)
        await manager.close()
        assert manager.sealed
        assert consensus._listeners == []
        await manager.close()


async def test_sealing_invalidates_held_key_references() -> None:
    async with sealed_node() as (_, manager, shares):
        await unsealed(manager, shares)
        kept = manager._keys
        assert kept is not None
        assert len(kept._root_key) == 32
        manager.seal("test")
        assert kept._root_key == b""
        assert repr(kept) == "<OpenKeys <Barrier <Keyring closed>>>"


async def test_keys_and_shares_are_not_serializable() -> None:
    async with sealed_node() as (_, manager, shares):
        await unsealed(manager, shares)
        for thing in (manager._keys, shares, decode(shares.texts[0])):
            with pytest.raises(TypeError, match="never copied"):
                pickle.dumps(thing)


async def test_no_repr_shows_a_key() -> None:
    async with sealed_node() as (_, manager, shares):
        await unsealed(manager, shares)
        assert repr(manager) == "<SealManager unsealed>"
        assert repr(manager._keys) == "<OpenKeys <Barrier <Keyring terms=1 active=1>>>"


async def test_node_stays_unsealed_when_cluster_adopts_other_keys() -> None:
    async with sealed_node() as (consensus, manager, shares):
        await unsealed(manager, shares)
        before = manager.barrier
        foreign = Keyring.generate(stream("foreign"))
        front = manager.with_root_key(lambda root_key: link(root_key, b"f" * 32, stream("link")))
        consensus.apply(Batch(puts=(Put(KEYRING_KEY, front + foreign.wrap(b"f" * 32)),)))
        await settle()
        assert not manager.sealed
        assert manager.barrier.keyring.succeeds(foreign)
        with pytest.raises(Sealed):
            before.physical("shared/first")
        manager.seal("for the test")
        await unsealed(manager, shares)  # its own shares still unseal it
        assert manager.barrier.keyring.succeeds(foreign)
