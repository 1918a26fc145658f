"""A removed node discards its keys, including any that it receives later."""

from support.node.local_consensus import LocalConsensus
from support.node.seal_managers import initialized, manager_of, unsealed

from holdfast.cluster.raft.consensus import Member
from holdfast.cluster.seal.quorum_guard import REASON, RemovalGuard
from holdfast.storage.batch import Batch, Put


async def test_joining_node_can_be_unsealed_before_membership() -> None:
    consensus = LocalConsensus()
    consensus.members["node-2"] = Member(node_id="node-2", cluster_address="h:1", api_address="h:2")
    seal = await manager_of(consensus)
    shares = await initialized(seal)
    del consensus.members[consensus.node_id]
    guard = RemovalGuard(seal, consensus)
    guard.start()
    await unsealed(seal, shares)
    await consensus.propose(Batch(puts=(Put(b"k", b"v"),)), timeout_s=5)
    assert not seal.sealed
    guard.stop()
    await seal.close()


async def test_a_removed_node_seals_itself_and_a_member_does_not() -> None:
    consensus = LocalConsensus()
    consensus.members["node-2"] = Member(node_id="node-2", cluster_address="h:1", api_address="h:2")
    seal = await manager_of(consensus)
    shares = await initialized(seal)
    guard = RemovalGuard(seal, consensus)
    guard.start()
    await unsealed(seal, shares)
    await consensus.propose(Batch(puts=(Put(b"k", b"v"),)), timeout_s=5)
    assert not seal.sealed
    del consensus.members[consensus.node_id]
    await consensus.propose(Batch(puts=(Put(b"k", b"w"),)), timeout_s=5)
    assert seal.sealed
    assert seal.status().last_seal_reason == REASON
    for text in shares.texts[: shares.threshold]:
        await seal.unseal(text)
    assert seal.sealed
    guard.stop()
    await seal.close()
