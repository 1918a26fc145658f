"""Root key sharing between peers: requests, offers, rejections and how they are recorded."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import msgspec
import pytest
from support.node.front_end import Port, Switchboard
from support.node.local_consensus import LocalConsensus
from support.node.seal_managers import Clock, initialized, manager_of, stream, unsealed

from holdfast.cluster.raft.consensus import Member, Role
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import key_sender
from holdfast.cluster.seal.key_receiver import KeyReceiver
from holdfast.cluster.seal.key_sender import ASK_CALL, DELIVER_CALL, OFFER_CALL, Delivery, KeySender, UnsealResult
from holdfast.cluster.seal.key_transfer import KeyRequest, PendingKey, wrap
from holdfast.cluster.seal.shares import Shares
from holdfast.proto.errors import (
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NoLeader,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unavailable,
    Uninitialized,
)

NAMES = ("node-1", "node-2", "node-3")


class Node:
    """One of three nodes, with the components that hold, send and receive keys."""

    def __init__(self, consensus: LocalConsensus, board: Switchboard, *, share: bool, ask: bool) -> None:
        self.consensus, self.name = consensus, consensus.node_id
        self.port: Port = board.port(self.name)
        self.clock = Clock(1000.0)
        self.handovers: list[tuple[str, str]] = []
        self.fatal: list[Fatal] = []
        self.distrusted: set[str] = set()
        self.lost_quorum = False
        self.share, self.ask = share, ask

    async def load(self) -> None:
        self.seal = await manager_of(self.consensus, seed=self.name)
        runtime = Runtime(self.clock, random_bytes=stream(self.name + "r"), on_fatal=self.fatal.append)
        self.giver = KeySender(
            self.seal,
            self.consensus,
            self.port,
            node_id=self.name,
            share_with_peers=self.share,
            runtime=runtime,
            check=lambda: None,
            trusts=self.trusts,
            on_handover=lambda why, receiver, outcome: self.handovers.append((why, outcome)),
        )
        self.receiver = KeyReceiver(
            self.seal,
            self.consensus,
            self.port,
            node_id=self.name,
            ask=self.ask,
            runtime=runtime,
            lost_quorum=lambda: self.lost_quorum,
        )
        self.receiver.start()

    async def trusts(self, node_id: str) -> bool:
        return node_id not in self.distrusted

    async def close(self) -> None:
        await self.giver.stop()
        await self.receiver.stop()
        await self.seal.close()


class ThreeNodeCluster:
    """Three nodes; the first leads and is unsealed."""

    nodes: list[Node]
    shares: Shares

    async def asked_by_hand(self, giver: Node, receiver: Node, **changes: Any) -> bytes:
        request = PendingKey(
            cluster_id=giver.seal.status().cluster_id, receiver=receiver.name, random_bytes=stream("hand")
        ).request
        return await receiver.port.call(
            giver.name, ASK_CALL, msgspec.msgpack.encode(msgspec.structs.replace(request, **changes)), timeout_s=1
        )


@asynccontextmanager
async def three_nodes(*, share: bool = True, ask: bool = False) -> AsyncIterator[ThreeNodeCluster]:
    board, three = Switchboard(), ThreeNodeCluster()
    leader = LocalConsensus("node-1")
    consensuses = [leader]
    for name in NAMES[1:]:
        follower = LocalConsensus(name, role=Role.FOLLOWER, leader_id="node-1")
        leader.attach(follower)
        consensuses.append(follower)
    for consensus in consensuses:
        consensus.members = {
            name: Member(node_id=name, cluster_address=f"{name}:1", api_address=f"{name}:2") for name in NAMES
        }
    three.nodes = [Node(consensus, board, share=share, ask=ask) for consensus in consensuses]
    for node in three.nodes:
        await node.load()
    first = three.nodes[0]
    three.shares = await initialized(first.seal)
    await unsealed(first.seal, three.shares)
    try:
        async with asyncio.timeout(60):
            await until(lambda: all(node.seal.initialized for node in three.nodes))
            yield three
    finally:
        for node in three.nodes:
            await node.close()
    assert not any(node.fatal for node in three.nodes)


async def until(condition: Callable[[], object]) -> None:
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(0.01)


# --- key requests


async def test_new_nodes_are_unsealed_by_peers() -> None:
    async with three_nodes(ask=True) as three:
        await until(lambda: not any(node.seal.sealed for node in three.nodes))
        first, second, _ = three.nodes
        assert first.handovers.count(("asked", "given")) == 2
        assert second.seal.barrier.physical("shared/x") == first.seal.barrier.physical("shared/x")


async def test_peer_unseal_retries_after_unexpected_error(monkeypatch: pytest.MonkeyPatch) -> None:
    ask, failures = KeyReceiver._request_from_members, [RuntimeError("unforeseen") for _ in NAMES]

    async def failing(receiver: KeyReceiver) -> None:
        if failures:
            raise failures.pop()
        await ask(receiver)

    monkeypatch.setattr(KeyReceiver, "_request_from_members", failing)
    async with three_nodes(ask=True) as three:
        await until(lambda: not any(node.seal.sealed for node in three.nodes))
        assert not failures


async def test_abandoned_node_does_not_ask_for_the_root_key() -> None:
    async with three_nodes(ask=True) as three:
        await until(lambda: not any(node.seal.sealed for node in three.nodes))
        _, second, third = three.nodes
        second.consensus.is_abandoned = True
        for _ in range(2):  # the second round shows that the abandoned node has had its turn
            for node in (second, third):
                node.lost_quorum = True
                node.seal.seal("contact lost")
            await until(lambda: not third.seal.sealed)
            assert second.seal.sealed


async def test_peer_unseal_waits_for_quorum_to_return() -> None:
    async with three_nodes(ask=True) as three:
        await until(lambda: not any(node.seal.sealed for node in three.nodes))
        first, second, _ = three.nodes
        second.consensus.quorum_contact_age_s = 60
        second.lost_quorum = True
        second.seal.seal("contact lost")
        given = len(first.handovers)
        await asyncio.sleep(0.5)
        assert second.seal.sealed
        assert len(first.handovers) == given
        second.consensus.quorum_contact_age_s = 0
        await until(lambda: not second.seal.sealed)


async def test_manually_sealed_node_does_not_request_key() -> None:
    async with three_nodes(ask=True) as three:
        await until(lambda: not any(node.seal.sealed for node in three.nodes))
        first, second, _ = three.nodes
        second.seal.seal("an operator sealed it")
        given = len(first.handovers)
        await asyncio.sleep(0.6)
        assert second.seal.sealed
        assert len(first.handovers) == given


async def test_node_with_sharing_disabled_rejects_key_requests() -> None:
    async with three_nodes(share=False, ask=True) as three:
        first, second, _ = three.nodes
        await until(lambda: ("asked", "PERMISSION_DENIED") in first.handovers)
        with pytest.raises(PermissionDenied):
            await three.asked_by_hand(first, second)
        assert second.seal.sealed


async def refused(error: type[HoldfastError], prepare: Callable[[ThreeNodeCluster], None], **changes: Any) -> None:
    async with three_nodes() as three:
        prepare(three)
        first, second, _ = three.nodes
        with pytest.raises(error) as raised:
            await three.asked_by_hand(first, second, **changes)
        assert first.handovers == [("asked", raised.value.reason)]


async def test_sealed_node_shares_no_key() -> None:
    await refused(Sealed, lambda three: three.nodes[0].seal.seal("test"))


async def test_node_without_quorum_shares_no_key() -> None:
    await refused(NoLeader, lambda three: three.nodes[0].consensus.set_role(Role.CANDIDATE))


async def test_removed_member_is_denied_key() -> None:
    await refused(PermissionDenied, lambda three: three.nodes[0].consensus.members.pop("node-2"))


async def test_removed_node_shares_no_key() -> None:
    await refused(PermissionDenied, lambda three: three.nodes[0].consensus.members.pop("node-1"))


async def test_key_request_from_another_cluster_is_rejected() -> None:
    await refused(PermissionDenied, lambda _: None, cluster_id="another")


async def test_short_nonce_and_a_short_key_are_rejected() -> None:
    await refused(InvalidArgument, lambda _: None, nonce=b"short")
    await refused(InvalidArgument, lambda _: None, public_key=b"short")


async def test_node_sealed_during_quorum_check_shares_no_key() -> None:
    async with three_nodes() as three:
        first, second, _ = three.nodes
        asked = asyncio.create_task(three.asked_by_hand(first, second))
        await asyncio.sleep(0)  # the request is in flight: its read barrier takes one loop iteration
        first.seal.seal("test")
        with pytest.raises(Sealed):
            await asked


async def test_key_requests_are_rate_limited_per_member() -> None:
    async with three_nodes() as three:
        first, second, third = three.nodes
        for _ in range(key_sender.ASKS_MAX):
            await three.asked_by_hand(first, second)
        with pytest.raises(Overloaded):
            await three.asked_by_hand(first, second)
        await three.asked_by_hand(first, third)
        first.clock.now_s += key_sender.ASKS_WINDOW_S + 1
        await three.asked_by_hand(first, second)


# --- cluster unseal


async def test_cluster_unseal_works_without_key_sharing_enabled() -> None:
    async with three_nodes(share=False) as three:
        first, *others = three.nodes
        assert await first.giver.unseal_members() == [
            UnsealResult("node-2", unsealed=True),
            UnsealResult("node-3", unsealed=True),
        ]
        assert not any(node.seal.sealed for node in others)
        assert first.handovers == [("ceremony", "given")] * 2
        assert await first.giver.unseal_members() == [
            UnsealResult("node-2", unsealed=True, already=True),
            UnsealResult("node-3", unsealed=True, already=True),
        ]


@pytest.mark.parametrize("error", [Unavailable("not delivered"), Uninitialized("no keys yet"), NoLeader("electing")])
async def test_cluster_unseal_waits_for_a_member_that_is_starting(error: Exception, monkeypatch) -> None:
    monkeypatch.setattr(key_sender, "RETRY_S", 0)
    async with three_nodes() as three:
        first = three.nodes[0]
        call, errors = first.port.call, [error] * 4

        async def call_while_starting(node_id: str, *arguments, **named) -> bytes:
            if node_id == "node-2" and errors:
                raise errors.pop()
            return await call(node_id, *arguments, **named)

        monkeypatch.setattr(first.port, "call", call_while_starting)
        assert [result.unsealed for result in await first.giver.unseal_members()] == [True, True]
        assert not any(node.seal.sealed for node in three.nodes)


async def test_cluster_unseal_reports_each_failed_node(monkeypatch) -> None:
    monkeypatch.setattr(key_sender, "STARTING_S", 0)
    async with three_nodes() as three:
        first, second, third = three.nodes
        first.port.down.add("node-2")
        third.consensus.quorum_contact_age_s = 60
        results = await first.giver.unseal_members()
        assert [(r.node_id, r.unsealed) for r in results] == [("node-2", False), ("node-3", False)]
        assert results[0].reason == "not delivered"
        assert "not in contact with a quorum" in results[1].reason
        assert second.seal.sealed
        assert third.seal.sealed


@pytest.mark.parametrize("failing", [0, 1], ids=["sender", "receiver"])
async def test_a_rotated_root_key_is_handed_over_after_an_election(failing: int, monkeypatch) -> None:
    monkeypatch.setattr(key_sender, "RETRY_S", 0)
    async with three_nodes(share=False) as three:
        consensus = three.nodes[failing].consensus
        read_barrier, errors = consensus.read_barrier, [NoLeader("an election is in progress")] * 2

        async def read_barrier_during_election(*, timeout_s: float) -> int:
            if errors:
                raise errors.pop()
            return await read_barrier(timeout_s=timeout_s)

        monkeypatch.setattr(consensus, "read_barrier", read_barrier_during_election)
        results = await three.nodes[0].giver.unseal_members(rotated=True)
        assert [result.unsealed for result in results] == [True, True]
        assert not any(node.seal.sealed for node in three.nodes)


async def test_the_handover_of_a_rotated_root_key_gives_up_on_unreachable_and_untrusted_members(monkeypatch) -> None:
    monkeypatch.setattr(key_sender, "RETRY_S", 0)
    async with three_nodes(share=False) as three:
        first = three.nodes[0]
        first.port.down.add("node-2")
        first.distrusted.add("node-3")
        assert [result.unsealed for result in await first.giver.unseal_members(rotated=True)] == [False, False]
        assert first.handovers == [("ceremony", "PERMISSION_DENIED")], "a rejection is not retried"


async def test_a_rotated_root_key_is_handed_over_although_the_client_disconnects() -> None:
    async with three_nodes(share=False) as three:
        request = asyncio.create_task(three.nodes[0].giver.unseal_members(rotated=True))
        await asyncio.sleep(0)
        request.cancel()
        await until(lambda: not any(node.seal.sealed for node in three.nodes))
        assert request.cancelled()


async def test_a_rotation_names_a_member_that_does_not_respond_and_keeps_trying(monkeypatch) -> None:
    monkeypatch.setattr(key_sender, "ROTATION_WAIT_S", 0)
    async with three_nodes(share=False) as three:
        paused, resumed = three.nodes[2], asyncio.Event()
        read_barrier = paused.consensus.read_barrier

        async def read_barrier_after_pause(*, timeout_s: float) -> int:
            await resumed.wait()
            return await read_barrier(timeout_s=timeout_s)

        monkeypatch.setattr(paused.consensus, "read_barrier", read_barrier_after_pause)
        results = await three.nodes[0].giver.unseal_members(rotated=True)
        assert results[1] == UnsealResult("node-3", unsealed=False, reason="the node has not responded")
        resumed.set()
        await until(lambda: not any(node.seal.sealed for node in three.nodes))


async def test_non_member_cannot_offer_key() -> None:
    async with three_nodes() as three:
        first, second, _ = three.nodes
        del second.consensus.members["node-1"]
        for name in (OFFER_CALL, DELIVER_CALL):
            with pytest.raises(PermissionDenied):
                await first.port.call("node-2", name, b"", timeout_s=1)


async def test_unsolicited_duplicate_late_or_wrong_key_does_not_unseal() -> None:
    async with three_nodes() as three:
        first, second, third = three.nodes

        async def offer(giver: Node) -> KeyRequest:
            raw = await giver.port.call("node-2", OFFER_CALL, b"", timeout_s=1)
            request = msgspec.msgpack.decode(raw, type=key_sender.OfferResponse).request
            assert request is not None
            return request

        async def deliver(giver: Node, request: KeyRequest, key: bytes) -> None:
            wrapped = wrap(key, request, sender=giver.name, receiver="node-2")
            payload = msgspec.msgpack.encode(Delivery(request.nonce, wrapped))
            await giver.port.call("node-2", DELIVER_CALL, payload, timeout_s=1)

        key = first.seal.with_root_key(bytes)
        with pytest.raises(FailedPrecondition):  # offered to one, delivered by another
            await deliver(third, await offer(first), key)
        late = await offer(first)
        second.clock.now_s += 31
        with pytest.raises(FailedPrecondition):
            await deliver(first, late, key)
        old = await offer(first)
        await offer(first)
        with pytest.raises(FailedPrecondition):
            await deliver(first, old, key)
        with pytest.raises(FailedPrecondition, match="does not decrypt this node's keyring"):
            await deliver(first, await offer(first), bytes(32))
        with pytest.raises(InvalidArgument):
            await first.port.call("node-2", DELIVER_CALL, b"?", timeout_s=1)
        assert second.seal.sealed
        await deliver(first, await offer(first), key)
        assert not second.seal.sealed


# --- shares for a cluster unseal


async def test_cluster_unseal_ignores_shares_submitted_for_one_node() -> None:
    async with three_nodes() as three:
        second, third = three.nodes[1], three.nodes[2]
        one, two, last, *_ = three.shares.texts
        assert not await second.seal.unseal_for_cluster(one)
        await second.seal.unseal(two)
        assert not await second.seal.unseal_for_cluster(last)
        assert not second.seal.sealed, "the node itself had a threshold"
        for node in (second, third):  # both unsealed and sealed nodes accept them
            assert [await node.seal.unseal_for_cluster(text) for text in (one, two, last)] == [False, False, True]
        assert not third.seal.sealed


async def test_unsealed_node_rejects_forged_share() -> None:
    async with three_nodes() as three:
        first = three.nodes[0]
        one, two, *_ = three.shares.texts
        other = await initialized(await manager_of(LocalConsensus("elsewhere"), seed="other"))
        assert not await first.seal.unseal_for_cluster(one)
        assert not await first.seal.unseal_for_cluster(two)
        with pytest.raises(FailedPrecondition):
            await first.seal.unseal_for_cluster(other.texts[2])
        with pytest.raises(FailedPrecondition):
            await first.seal.unseal_for_cluster("garbage")


async def test_untrusted_member_gets_no_key_by_request_or_ceremony() -> None:
    async with three_nodes() as three:
        first, second, third = three.nodes
        first.distrusted = {third.name}
        with pytest.raises(PermissionDenied, match="join-token trust"):
            await three.asked_by_hand(first, third)
        results = {result.node_id: result for result in await first.giver.unseal_members()}
        assert results[second.name].unsealed
        assert not results[third.name].unsealed
        assert "join token" in results[third.name].reason
        assert third.seal.sealed
