"""After a pause, only proofs that are newer than the pause count."""

from support.virtual.raft_machine import SingleMachine, put

from holdfast.cluster.raft.messages import LogReport, ReadIndex, ReadIndexReply


def answer(node: SingleMachine, challenge: ReadIndex) -> None:
    last = node.machine.log.last
    report = LogReport(last_term=last.term, last_index=last.index, voters=("a", "b", "c"))
    node.hear("b", ReadIndexReply(term=challenge.term, question=challenge.question, index=None, report=report))


def ask(node: SingleMachine) -> ReadIndex:
    node.machine.confirm_contact()
    node.tick()
    (challenge,) = (message for message in node.take(ReadIndex, "b") if message.is_challenge)
    return challenge


def test_only_a_challenge_sent_after_the_pause_counts() -> None:
    node = SingleMachine()
    node.lead()
    earlier = ask(node)
    node.now_s += 20
    later = ask(node)
    answer(node, earlier)
    assert not node.machine.contact().is_answered
    answer(node, later)
    assert node.machine.contact().is_answered
    assert not node.machine.contact().is_current


def test_node_is_current_once_it_has_applied_a_newly_confirmed_index() -> None:
    node = SingleMachine()
    node.lead()
    node.propose(put(b"k", b"v"))
    node.now_s += 20
    ask(node)
    assert not node.machine.contact().is_current
    node.lead()
    for _ in range(3):
        node.tick()
        node.acknowledge("b")
    assert node.machine.contact().is_current
    assert not node.machine.contact().is_answered


def test_sealed_node_stops_asking() -> None:
    node = SingleMachine()
    node.lead()
    node.now_s += 20
    ask(node)
    assert node.machine.barriers.count == 1
    node.machine.set_eligible(eligible=False)
    node.tick()
    assert node.machine.barriers.count == 0
