"""The leadership moves from a far quorum to a near one, and nothing else moves it."""

import asyncio
import itertools
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace
from support.node.local_consensus import LocalConsensus
from support.virtual.virtual_time import virtual

from holdfast.cluster.leader_loop import LeaderLoop
from holdfast.cluster.peer.calls import Handler
from holdfast.cluster.raft.consensus import ConsensusStatus, Member, PeerProgress, Role
from holdfast.cluster.raft.fitness import Impairment
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import Unavailable, Unimplemented
from holdfast.server.members.nearer_leader import HOLD_S, HOLD_S_MAX, MEASURE_CALL, NearerLeader

FAR_S = 0.15


class Cluster:
    """Voters whose names begin with their site. The leader's heartbeats always show a far quorum."""

    def __init__(self, names: str, leader: str) -> None:
        self.nodes = {name: Node(self, name) for name in names.split()}
        self.leader = leader
        self.transfers_s: list[float] = []
        self.down: set[str] = set()
        self.impaired: set[str] = set()
        self.round_trip_s: Callable[[str, str], float] = lambda a, b: 0.001 if a[0] == b[0] else FAR_S


class Node:
    """One voter's consensus and peer calls."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self._cluster = cluster
        self._name = name
        self._idle_status = LocalConsensus().status()
        self.handlers: dict[str, Handler] = {}

    def status(self) -> ConsensusStatus:
        cluster = self._cluster
        leads = cluster.leader == self._name
        peers = tuple(
            PeerProgress(
                member=Member(node_id=name, cluster_address="", api_address=""),
                leader=name == cluster.leader,
                match_index=self._idle_status.commit_index,
                connected=True,
                last_contact_ms=0,
                eligible=True,
                impairments=(Impairment.DISK_SLOW,) if name in cluster.impaired else (),
            )
            for name in cluster.nodes
        )
        role = Role.LEADER if leads else Role.FOLLOWER
        return replace(self._idle_status, node_id=self._name, role=role, is_quorum_far=leads, peers=peers)

    async def transfer_leadership(self, target: str, *, timeout_s: float) -> str:
        self._cluster.leader = target
        self._cluster.transfers_s.append(asyncio.get_running_loop().time())
        return target

    def serve(self, name: str, handler: Handler) -> None:
        self.handlers[name] = handler

    async def call(self, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        cluster = self._cluster
        if node_id in cluster.down:
            raise Unavailable("it is down")
        await asyncio.sleep(cluster.round_trip_s(self._name, node_id))
        if name not in cluster.nodes[node_id].handlers:
            raise Unimplemented("an earlier release")
        return await cluster.nodes[node_id].handlers[name](self._name, payload)


@asynccontextmanager
async def running(names: str, leader: str) -> AsyncIterator[Cluster]:
    cluster = Cluster(names, leader)
    runtime = Runtime(monotonic=asyncio.get_running_loop().time)
    failures: list[str] = []
    loops = [
        LeaderLoop(name, NearerLeader(node, node, runtime).step, runtime=runtime, on_failure=failures.append)
        for name, node in cluster.nodes.items()
    ]
    for loop in loops:
        loop.start()
    yield cluster
    for loop in loops:
        await loop.stop()
    assert not failures


@pytest.mark.parametrize("names", ["a1 a2 b1", "a1 a2 a3 b1 b2", "a1 a2 a3 b1 c1"])
@virtual
async def test_leadership_returns_once_to_the_site_with_a_majority(names: str) -> None:
    async with running(names, "b1") as cluster:
        cluster.impaired = {"a1", "a2", "a3"}
        await asyncio.sleep(100)
        assert cluster.leader == "b1"
        cluster.impaired = {"a1", "a3"}
        await asyncio.sleep(30)
        assert cluster.leader == "a2"
        await asyncio.sleep(300)
        assert len(cluster.transfers_s) == 1


@pytest.mark.parametrize(
    ("names", "down"), [("a1 b1 c1", ""), ("a1 a2 b1 b2 c1", ""), ("a1 a2 b1", "a2"), ("b1 b2 b3", ""), ("a1 b1", "")]
)
@virtual
async def test_leadership_stays_where_no_voter_is_near_a_majority_or_all_are(names: str, down: str) -> None:
    async with running(names, "b1") as cluster:
        cluster.down = {down}
        await asyncio.sleep(200)
        assert cluster.transfers_s == []


@virtual
async def test_node_that_is_far_only_for_incoming_connections_hands_over() -> None:
    async with running("a1 a2 a3", "a3") as cluster:
        cluster.round_trip_s = lambda _caller, called: FAR_S if called == "a3" else 0.001
        await asyncio.sleep(100)
        assert (cluster.leader, len(cluster.transfers_s)) == ("a1", 1)


@virtual
async def test_busy_leader_does_not_count_as_distant() -> None:
    rng = random.Random(1)
    async with running("a1 a2 a3", "a1") as cluster:
        cluster.round_trip_s = lambda *pair: 0.025 + rng.expovariate(1 / 0.05) if cluster.leader in pair else 0.001
        await asyncio.sleep(1000)
        assert cluster.transfers_s == []


@virtual
async def test_voter_of_an_earlier_release_is_not_chosen() -> None:
    async with running("a1 a2 b1", "b1") as cluster:
        del cluster.nodes["a1"].handlers[MEASURE_CALL]
        await asyncio.sleep(30)
        assert cluster.leader == "a2"


@virtual
async def test_transfers_become_rare_while_the_near_leader_keeps_failing() -> None:
    async with running("a1 a2 b1", "b1") as cluster:
        for _ in range(1100):
            await asyncio.sleep(5)
            cluster.leader = "b1"
    waits_s = [later - earlier for earlier, later in itertools.pairwise(cluster.transfers_s)]
    assert [wait_s // HOLD_S for wait_s in waits_s] == [1, 2, 4, 8, 16, HOLD_S_MAX // HOLD_S]
