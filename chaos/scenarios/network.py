"""Network scenarios: symmetric and asymmetric partitions, degraded links and DNS faults."""

from holdfast.chaos.checkers.availability import ServesThrough
from holdfast.chaos.checkers.seal_on_quorum_loss import SealsInTime
from holdfast.chaos.checkers.stability import NoSeal
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.nemesis.dns import dns_outage, lying_names
from holdfast.chaos.nemesis.network import (
    bridge,
    deafen,
    degrade,
    flapping,
    isolate,
    part_leader_with_minority,
    ring,
    silence,
)
from holdfast.chaos.nemesis.processes import kill
from holdfast.chaos.scenario import Scenario, at
from holdfast.chaos.workload.registers import Registers

DNS_OUTAGE = dns_outage()

SCENARIOS = [
    # The majority elects a new leader; the old leader serves nothing.
    Scenario(
        name="partition-majority",
        summary="The leader is partitioned into a minority, twice; the majority keeps serving.",
        nodes=5,
        timeline=[
            at(3, part_leader_with_minority(), until=12),
            at(17, part_leader_with_minority(), until=26),
        ],
        duration_s=30,
        node_config={"seal": {"quorum_loss_grace": "3s", "on_quorum_return": "peers"}},
        invariants=safe(within_s=15),
        reseal=False,
    ),
    # The isolated leader never acknowledges an uncommitted write, and no acknowledged write is lost.
    Scenario(
        name="deposed-leader",
        summary="The leader is isolated with writes in flight.",
        workload=[Registers(reads=0.2, cas=0.4, clients=8)],
        timeline=[at(3, isolate("leader"), until=9), at(13, isolate("leader"), until=19)],
        duration_s=22,
    ),
    # All nodes seal. After the partition heals, peers or operators unseal them.
    Scenario(
        name="everyone-is-alone",
        summary="Every node is cut off from every other.",
        nodes=5,
        timeline=[at(3, isolate("all"), until=13)],
        duration_s=17,
        node_config={"seal": {"quorum_loss_grace": "2s"}},
        invariants=safe(SealsInTime(grace_s=2)),
    ),
    # The leader must step down, because its heartbeats prevent the followers from starting an election.
    Scenario(
        name="leader-is-deaf",
        summary="The leader can send but cannot receive.",
        nodes=5,
        timeline=[at(3, deafen("leader"), until=11), at(15, deafen("leader"), until=22)],
        duration_s=25,
    ),
    # The followers elect a new leader, and the old leader learns of it.
    Scenario(
        name="leader-is-mute",
        summary="The leader can receive but cannot send.",
        nodes=5,
        timeline=[at(3, silence("leader"), until=11), at(15, silence("leader"), until=22)],
        duration_s=25,
    ),
    Scenario(
        name="flapping-link",
        summary="The links of a follower, then of the leader, flap twice per second.",
        nodes=5,
        timeline=[at(2, flapping("follower"), until=12), at(14, flapping("leader"), until=24)],
        duration_s=27,
        node_config={"raft": {"election_timeout": 0.3}},  # so that these short outages cause elections
    ),
    # Two halves overlap in one node. There is at most one leader; writes may stall, but safety must hold.
    Scenario(
        name="bridge",
        summary="Five nodes, of which only one can reach all the others.",
        nodes=5,
        timeline=[at(3, bridge(), until=13), at(17, bridge(), until=24)],
        duration_s=27,
    ),
    # Each node sees a different majority.
    Scenario(
        name="ring",
        summary="Five nodes in a ring; each reaches only its two neighbours.",
        nodes=5,
        timeline=[at(3, ring(), until=14)],
        duration_s=18,
    ),
    Scenario(
        name="odd-partitions",
        summary="A flapping leader, a deaf leader, a bridge between two halves, a ring of majorities.",
        nodes=5,
        timeline=[
            at(2, flapping("leader", down_s=0.5, up_s=1.0), until=9),
            at(11, deafen("leader"), until=17),
            at(19, bridge(), until=25),
            at(27, ring(), until=33),
        ],
        duration_s=35,
        node_config={"seal": {"quorum_loss_grace": "20s"}, "raft": {"election_timeout": 0.3}},
        invariants=safe(within_s=15),
    ),
    Scenario(
        name="bad-network",
        summary="Packets are lost, delayed, duplicated, reordered and corrupted; then latency and bandwidth degrade.",
        timeline=[
            at(
                3,
                degrade("all", delay_ms=5, jitter_ms=20, loss=0.03, duplicate=0.02, reorder=0.1, corrupt=0.01),
                until=14,
            ),
            at(17, degrade("leader", outgoing_only=True, delay_ms=120, jitter_ms=60), until=26),
            at(28, degrade("all", bandwidth_kbps=1000), until=34),
        ],
        duration_s=36,
        invariants=safe(within_s=15),
    ),
    Scenario(
        name="dns-lies",
        summary="DNS returns the wrong nodes' addresses, then none, while nodes are killed.",
        timeline=[
            at(2, lying_names("all", "swapped"), until=9),
            at(3, kill("follower"), until=5),
            at(12, lying_names("all", "unknown"), until=19),
            at(13, kill("leader"), until=15),
        ],
        duration_s=21,
    ),
    # The partition breaks every session. Nodes that needed a lookup to reconnect would seal before DNS returns.
    Scenario(
        name="dns-outage-in-partition",
        summary="The name server stops responding, and all nodes are cut off from each other for six seconds.",
        timeline=[at(1, DNS_OUTAGE, until=32), at(6, isolate("all"), until=12)],
        duration_s=33,
        node_config={"seal": {"quorum_loss_grace": "20s", "on_quorum_return": "manual"}},
        invariants=safe(NoSeal(DNS_OUTAGE.name), ServesThrough(DNS_OUTAGE.name, within_s=20, pause_s=20)),
        reseal=False,
    ),
    # The shortest run that covers both a partition and a crash. Used by tests.
    Scenario(
        name="brief",
        summary="The leader is cut off for some seconds, and the next one is killed.",
        timeline=[at(1, part_leader_with_minority(), until=5), at(7, kill("leader"), until=9)],
        duration_s=10,
        tags=frozenset({"smoke"}),
    ),
]
