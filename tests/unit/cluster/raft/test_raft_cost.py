"""Raft avoids unnecessary messages and ticks without delaying commits or reads."""

import pytest
from support.virtual.raft_machine import SingleMachine, put

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.messages import Append, AppendReply, Commit, ReadIndex, ReadIndexReply
from holdfast.cluster.raft.timing import Timing


def test_commit_index_is_piggybacked_or_sent_shortly_after() -> None:
    node = SingleMachine(timing=Timing(commit_lag_s=0.005))
    node.lead()
    node.acknowledge("c")
    results = node.propose(put(b"k", b"v"))
    node.take(Commit)
    node.acknowledge("b")
    assert isinstance(results[0], Applied)
    assert node.take(Commit) == []
    assert node.machine.due_s <= node.now_s + 0.005
    node.advance(0.005)
    assert node.only(Commit, "c").index == node.machine.commit
    node.propose(put(b"k", b"w"))
    node.acknowledge("b")
    node.propose(put(b"k", b"x"))
    assert node.take(Append, "c")[-1].commit == node.machine.commit
    node.advance(0.005)
    assert node.take(Commit, "c") == []


@pytest.mark.parametrize(("overlapping", "lag_s"), [(1, 0.005), (4, 0.02)])
def test_only_a_busy_leader_delays_the_commit_index_for_longer(overlapping: int, lag_s: float) -> None:
    node = SingleMachine(timing=Timing())
    node.lead()
    node.acknowledge("c")
    node.advance(1 / 32)
    for _ in range(overlapping):
        node.propose(put(b"k", b"v"))
    node.take(Commit)
    node.acknowledge("b")
    node.advance(lag_s * 0.9)
    assert node.take(Commit) == []
    node.advance(lag_s * 0.2)
    assert node.only(Commit, "c").index == node.machine.commit


def test_commit_index_precedes_read_index_response() -> None:
    node = SingleMachine(timing=Timing(commit_lag_s=0.005))
    node.lead()
    node.acknowledge("c")
    node.propose(put(b"k", b"v"))
    node.take(Commit)
    node.acknowledge("b", votes_held_ms=300)
    node.links.sent.clear()
    node.hear("c", ReadIndex(term=node.machine.term, question=7))
    told = [message for peer, message in node.links.sent if peer == "c"]
    assert [type(message) for message in told] == [Commit, ReadIndexReply]


def test_idle_heartbeats_need_no_tick() -> None:
    woken: list[None] = []
    node = SingleMachine()
    node.append([], previous=node.machine.log.last, term=1)
    node.prove_contact()
    node.machine._wake = lambda: woken.append(None)
    for _ in range(5):
        node.now_s += 0.04
        last = node.machine.log.last
        heartbeat = Append(
            term=1,
            prev_index=last.index,
            prev_term=last.term,
            prev_digest=last.digest,
            commit=0,
            round=1,
            trim=0,
            quorum_age_ms=0,
        )
        node.receive("b", heartbeat)
    assert woken == []


def test_idle_leader_sends_fewer_heartbeats() -> None:
    node = SingleMachine(timing=Timing(heartbeat_s=0.06, idle_heartbeat_s=0.1))
    node.lead()
    leadership = node.machine.leadership
    assert leadership is not None

    def next_in_s() -> float:
        node.now_s = leadership.heartbeat_due_s
        node.acknowledge("b")
        node.tick()
        return round(leadership.heartbeat_due_s - node.now_s, 3)

    next_in_s()
    assert next_in_s() == 0.1
    node.machine.current()  # a read relies on the lease
    assert [next_in_s(), next_in_s()] == [0.06, 0.1]
    node.propose(put(b"k", b"v"))
    assert round(leadership.heartbeat_due_s - node.now_s, 3) == 0.06


def test_idle_leader_runs_housekeeping_every_second_heartbeat(monkeypatch: pytest.MonkeyPatch) -> None:
    node = SingleMachine(timing=Timing(idle_heartbeat_s=0.12, rest_s=0.25, tick_s=0.01))
    node.lead()
    leadership = node.machine.leadership
    assert leadership is not None
    cared: list[float] = []
    care = node.machine._maintain
    monkeypatch.setattr(node.machine, "_maintain", lambda now_s: (cared.append(now_s), care(now_s)))

    def heartbeats(count: int) -> int:
        cared.clear()
        for _ in range(count):
            node.now_s = leadership.heartbeat_due_s
            node.machine.doTick()
            for peer in "bc":
                last, stamp = node.machine.log.last_index, node.take(Append, peer)[-1].round
                reply = AppendReply(
                    term=node.machine.term,
                    accepted=True,
                    index=last,
                    rejected=0,
                    round=stamp,
                    eligible=True,
                    votes_held_ms=300,
                )
                node.receive(peer, reply)
        return len(cared)

    heartbeats(4)
    assert heartbeats(8) == 4
    node.machine.propose(admit(put(b"k", b"v")), lambda _: None)
    node.machine.doTick()
    for _ in range(2):  # there is something to acknowledge, to apply and perhaps to trim
        cared.clear()
        node.now_s += 0.01
        node.machine.doTick()
        assert cared
