"""A node that returns with an older membership stops serving, and never stops the others."""

from collections.abc import Callable

import msgspec
import pytest
from support.node.memory_store import MemoryStore
from support.virtual.raft_machine import member
from support.virtual.wired_machines import Image, WiredMachines

from holdfast.cluster.raft import messages
from holdfast.cluster.raft.consensus import Outdated
from holdfast.cluster.raft.history import History
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.lineage import PeerDecision, encode_opening
from holdfast.cluster.raft.messages import Append, Greeting, MalformedMessage
from holdfast.cluster.raft.recovery import TERM_STEP, plan, recover, survey
from holdfast.cluster.raft.timing import Limits

SHORT_LOG = Limits(log_tail=2, trim_step=1)


def grow(*, with_learners: bool = False, limits: Limits | None = None) -> tuple[WiredMachines, Image]:
    """Return a cluster that has grown to three voters, and an image of "a" as its only voter."""
    cluster = WiredMachines(limits)
    cluster.write(b"early")
    if with_learners:
        cluster.join("bc", voter=False)
    image = cluster.take_image("a")
    if with_learners:
        for node_id in "bc":
            cluster.change(lambda members, node_id=node_id: members.with_vote(node_id, voter=True))
    else:
        cluster.join("bc")
    cluster.write(b"late")
    cluster.stop("a")
    cluster.run(2)
    return cluster, image


def start_in_isolation(cluster: WiredMachines, node_id: str, image: Image, *, starts: int = 1) -> None:
    cluster.isolated = {node_id}
    cluster.start(node_id, image)
    cluster.run(0.1)
    for _ in range(starts - 1):
        cluster.restart(node_id)
        cluster.run(0.1)


def heal(cluster: WiredMachines) -> None:
    cluster.isolated = set()
    cluster.run(3)


def fill_log(cluster: WiredMachines, *, at: str = "", count: int = 12) -> None:
    for number in range(count):
        cluster.write(b"filler %d" % number, at=at)


def change_address(cluster: WiredMachines, node_id: str, *, count: int = 1) -> None:
    for number in range(count):
        cluster[node_id].change_members(
            lambda members, number=number: members.with_api_address(node_id, f"moved:{number}"), lambda _index: None
        )
        cluster.run(0.06)


def assert_caught_up(cluster: WiredMachines, node_id: str) -> None:
    cluster.write(b"afterwards")
    cluster.run(0.2)
    assert cluster[node_id].outdated.state is Outdated.NO
    assert cluster[node_id].log.log_complete
    assert cluster[node_id].machine.state_digest == cluster.leader.machine.state_digest


def recovered(image: Image, node_id: str) -> Image:
    store = MemoryStore.of(dict(image[0]))
    journal = Journal(store, initial=None)
    recover(journal, member=member(node_id), term=journal.getCurrentTerm() + TERM_STEP, recovery_id=b"recovery")
    return dict(store.scan(b"")), image[1]


@pytest.mark.parametrize("with_learners", [False, True])
@pytest.mark.parametrize("starts", [1, 2, 6])
def test_sole_voter_without_own_writes_catches_up(with_learners: bool, starts: int) -> None:
    cluster, image = grow(with_learners=with_learners)
    start_in_isolation(cluster, "a", image, starts=starts)
    assert cluster["a"].ready
    cluster["a"].greeted("b", cluster["b"].greeting())
    assert (cluster["a"].outdated.state, cluster["a"].current()) == (Outdated.UNVERIFIED, False)
    heal(cluster)
    assert_caught_up(cluster, "a")
    assert cluster["a"].machine.get(b"late") is not None


def test_leader_that_has_its_acknowledgements_repairs_a_sole_voter() -> None:
    cluster, image = grow()
    cluster.start("a")
    cluster.run(2)
    term = cluster.leader.term
    cluster.start("a", image)
    cluster.run(3)
    assert_caught_up(cluster, "a")
    assert cluster.leader.term == term


@pytest.mark.parametrize("with_learners", [False, True])
@pytest.mark.parametrize(("writes", "changes"), [(1, 0), (12, 0), (0, 1), (1, 20)])
def test_sole_voter_keeps_its_own_writes(with_learners: bool, writes: int, changes: int) -> None:
    cluster, image = grow(with_learners=with_learners)
    start_in_isolation(cluster, "a", image, starts=3)
    fill_log(cluster, at="a", count=writes)
    change_address(cluster, "a", count=changes)
    own = cluster["a"].machine.applied
    heal(cluster)
    assert (cluster["a"].outdated.state, cluster["a"].machine.applied) == (Outdated.HAS_OWN_WRITES, own)
    cluster.write(b"afterwards")
    assert cluster.leader.machine.get(b"late") is not None
    assert cluster.leader.outdated.peers.names == ("a",)
    assert cluster.nodes["a"].links.dialled == {}


@pytest.mark.parametrize(("limits", "state"), [(None, Outdated.HAS_OWN_WRITES), (SHORT_LOG, Outdated.UNVERIFIABLE)])
def test_own_write_below_the_newer_membership_is_kept(limits: Limits | None, state: Outdated) -> None:
    cluster = WiredMachines(limits)
    image = cluster.take_image("a")
    fill_log(cluster)
    cluster.join("bc")
    start_in_isolation(cluster, "a", image)
    cluster.write(b"own", at="a")
    cluster.run(2)
    heal(cluster)
    assert cluster["a"].outdated.state is state
    assert cluster["a"].machine.get(b"own") is not None


@pytest.mark.parametrize("has_writes", [False, True])
def test_outdated_node_does_not_lead_after_a_restart(has_writes: bool) -> None:
    cluster, image = grow()
    start_in_isolation(cluster, "a", image)
    fill_log(cluster, at="a", count=12 * has_writes)
    cluster["a"].greeted("b", cluster["b"].greeting())
    state = cluster["a"].outdated.state
    cluster.run(0.1)
    cluster.restart("a")
    cluster.run(2)
    assert (cluster["a"].outdated.state, cluster["a"].leadership) == (state, None)
    assert state is not Outdated.NO


def test_recovery_makes_the_data_of_an_outdated_node_usable() -> None:
    cluster, image = grow()
    start_in_isolation(cluster, "a", image)
    fill_log(cluster, at="a")
    heal(cluster)
    assert plan([survey(cluster["a"].log, cluster["a"].machine, node_id="a", cluster_name="test")]).best.node_id == "a"
    start_in_isolation(cluster, "a", recovered(cluster.take_image("a"), "a"))
    assert (cluster["a"].outdated.state, cluster["a"].ready) == (Outdated.NO, True)


@pytest.mark.parametrize("terms_ahead", [0, 5])
def test_members_ignore_a_leader_with_an_older_membership(terms_ahead: int) -> None:
    cluster, image = grow(with_learners=True)
    start_in_isolation(cluster, "a", image)
    last, term = cluster["a"].log.last, cluster.leader.term
    probe = Append(
        term=term + terms_ahead,
        prev_index=last.index,
        prev_term=last.term,
        prev_digest=last.digest,
        commit=0,
        round=1,
        trim=0,
        quorum_age_ms=0,
        contacts=cluster["a"].log.configurations.current.contacts,
        memberships=cluster["a"].outdated.report(),
    )
    for node_id in "bc":
        cluster.nodes[node_id].hear("a", probe)
        assert (cluster[node_id].term, cluster[node_id].leader_id) == (term, cluster.leader.node_id)


def test_member_knows_its_committed_membership_after_a_power_loss() -> None:
    cluster = WiredMachines()
    cluster.join("b", voter=False)
    image, (_, unsynced_state) = cluster.take_image("a"), cluster.take_image("b")
    cluster.change(lambda members: members.with_vote("b", voter=True))
    cluster.write(b"late")
    journal = dict(cluster.nodes["b"].journal_store.durable)
    cluster.stop("b")
    start_in_isolation(cluster, "a", image, starts=3)
    cluster.start("b", (journal, unsynced_state))
    last = cluster["b"].log.last
    heal(cluster)
    assert (cluster["a"].leadership, cluster["b"].log.last) == (None, last)


@pytest.mark.parametrize("limits", [None, SHORT_LOG], ids=["whole_log", "compacted"])
def test_restored_former_member_does_not_stop_the_remaining_sole_voter(limits: Limits | None) -> None:
    cluster = WiredMachines(limits)
    cluster.join("b", voter=False)
    image = cluster.take_image("a")
    cluster.change(lambda members: members.with_vote("b", voter=True))
    cluster.remove("a")
    cluster.run(1)
    start_in_isolation(cluster, "a", image)
    fill_log(cluster, at="a")
    change_address(cluster, "a")
    fill_log(cluster, at="a")
    cluster.restart("a")
    cluster.restart("b")
    heal(cluster)
    assert cluster["b"].outdated.state is Outdated.NO
    cluster.write(b"afterwards", at="b")


def test_memberships_are_known_after_a_snapshot_and_a_restart() -> None:
    cluster = WiredMachines(SHORT_LOG)
    change_address(cluster, "a", count=3)
    fill_log(cluster)
    cluster.join("b")
    cluster.restart("b")
    assert cluster["b"].log.base.index > 10
    assert cluster["b"].log.configurations.marks == cluster["a"].log.configurations.marks
    assert cluster["b"].log.configurations.marks[0].index == 1


def test_node_that_grew_and_shrank_is_outdated_although_it_has_the_same_members_again() -> None:
    cluster = WiredMachines()
    cluster.join("bc")
    cluster.remove("bc")
    image = cluster.take_image("a")
    cluster.join("de")
    cluster.change(lambda members: members.with_vote("a", voter=False))
    cluster.start("a", image)
    cluster.run(3)
    assert_caught_up(cluster, "a")
    assert not cluster["a"].is_voter


def test_leader_that_missed_a_change_serves_again_once_it_has_caught_up() -> None:
    cluster = WiredMachines()
    cluster.join("bc")
    cluster.isolated = {"a"}
    cluster["a"].change_members(lambda members: members.with_learner(member("e")), lambda _index: None)
    cluster.run(3)
    cluster.join("d")
    cluster["a"].greeted("b", cluster["b"].greeting())
    assert (cluster["a"].outdated.state, cluster["a"].log.log_complete) == (Outdated.CATCHING_UP, True)
    heal(cluster)
    assert_caught_up(cluster, "a")


def test_voter_that_missed_a_change_still_votes() -> None:
    cluster = WiredMachines()
    cluster.join("bc")
    cluster.isolated = {"c"}
    cluster.join("d")
    cluster.stop("a")
    heal(cluster)
    assert_caught_up(cluster, "c")


def test_restored_majority_that_has_met_a_member_elects_nobody() -> None:
    cluster = WiredMachines()
    cluster.join("bc")
    images = {node_id: cluster.take_image(node_id) for node_id in "ab"}
    cluster.join("d")
    greeting = cluster["d"].greeting()
    cluster.isolated = {"c", "d"}
    for node_id, image in images.items():
        cluster.start(node_id, image)
    cluster["a"].greeted("d", greeting)
    cluster.run(5)
    assert not any(cluster[node_id].ready for node_id in "ab")


def take_greeting_of_grown_copy(cluster: WiredMachines) -> Greeting:
    """Return the greeting of a new member of a copy of the whole cluster."""
    copy = WiredMachines()
    for node_id in cluster.nodes:
        copy.start(node_id, cluster.take_image(node_id))
    copy.run(2)
    copy.join("d")
    return messages.decode_greeting(copy["d"].greeting())


def test_working_majority_never_stops_for_a_newer_membership() -> None:
    cluster = WiredMachines()
    cluster.join("bc")
    greeting = messages.encode(take_greeting_of_grown_copy(cluster))
    for node_id in "abc":
        cluster[node_id].greeted("d", greeting)
        assert cluster[node_id].outdated.state is Outdated.NO


def test_restarting_member_that_met_a_copy_returns_to_its_working_majority() -> None:
    cluster = WiredMachines()
    cluster.join("bc")
    greeting = messages.encode(take_greeting_of_grown_copy(cluster))
    cluster.restart("c")
    cluster["c"].greeted("d", greeting)
    assert cluster["c"].outdated.state is Outdated.CATCHING_UP
    cluster.run(2)
    assert_caught_up(cluster, "c")


def with_configuration(change: Callable) -> Callable[[Greeting], Greeting]:
    def changed(greeting: Greeting) -> Greeting:
        report = msgspec.structs.replace(greeting.memberships, configuration=change(greeting.memberships.configuration))
        return msgspec.structs.replace(greeting, memberships=report)

    return changed


_MOVED = msgspec.structs.replace(member("a"), cluster_address="copy.test:8201")
_VARIANTS = {
    "unchanged": lambda greeting: greeting,
    "another_history": lambda greeting: msgspec.structs.replace(greeting, history=History(b"x" * 16, 2, True)),
    "without_this_node": with_configuration(lambda members: members.without("a")),
    "without_its_sender": with_configuration(lambda members: members.without("d")),
    "copy_at_another_address": with_configuration(lambda members: members.without("a").with_learner(_MOVED)),
    "uncommitted": lambda greeting: msgspec.structs.replace(
        greeting, memberships=msgspec.structs.replace(greeting.memberships, commit=2)
    ),
}


@pytest.mark.parametrize("variant", _VARIANTS)
def test_sole_voter_stops_only_for_a_committed_membership_of_both_nodes(variant: str) -> None:
    cluster = WiredMachines()
    cluster["a"].greeted("d", messages.encode(_VARIANTS[variant](take_greeting_of_grown_copy(cluster))))
    assert cluster["a"].ready is (variant != "unchanged")


def test_mistaken_recovery_of_a_non_voter_does_not_stop_the_sole_voter() -> None:
    cluster = WiredMachines()
    cluster.join("b", voter=False)
    start_in_isolation(cluster, "b", recovered(cluster.take_image("b"), "b"))
    cluster.change(lambda members: members.with_learner(member("a")), at="b")
    heal(cluster)
    cluster.write(b"afterwards", at="a")
    assert (cluster["a"].lineages.peers.names, cluster["b"].lineages.peers.names) == (("b",), ("a",))


def test_image_from_before_the_growth_is_outdated_after_a_recovery() -> None:
    cluster, image = grow()
    cluster.stop("c")
    cluster.start("b", recovered(cluster.take_image("b"), "b"))
    cluster.run(1)
    cluster.join("a", voter=False)
    cluster.start("a", image)
    cluster.run(3)
    assert_caught_up(cluster, "a")


def test_malformed_greeting_ends_only_the_session() -> None:
    with pytest.raises(MalformedMessage):
        WiredMachines()["a"].greeted("b", b"\x93\x01\x02")


# Recoveries during a standstill


def abandon_two() -> WiredMachines:
    """Return a cluster whose node "c" was just recovered, behind a partition."""
    cluster = WiredMachines()
    cluster.join("bc")
    start_in_isolation(cluster, "c", recovered(cluster.take_image("c"), "c"))
    return cluster


def test_age_of_a_recovery_is_a_lower_bound_that_survives_a_restart_of_the_recovered_node() -> None:
    cluster = abandon_two()
    cluster.run(10)
    assert cluster["a"].contact().recovery_age_s == float("inf")
    heal(cluster)
    assert 10 < cluster["a"].contact().recovery_age_s < 13
    cluster.restart("c")
    cluster.run(1)
    assert 11 < cluster["a"].contact().recovery_age_s < 14


def test_waking_node_waits_for_a_member_that_does_not_answer() -> None:
    cluster = abandon_two()
    cluster["a"].confirm_contact()
    cluster.run(2)
    contact = cluster["a"].contact()
    assert (contact.is_answered, contact.is_current, contact.has_met_members) == (True, True, False)
    cluster.run(1.1)
    assert cluster["a"].contact().has_met_members


def test_wait_for_a_member_begins_when_the_network_returns() -> None:
    cluster = abandon_two()
    cluster.isolated = {"a", "c"}
    cluster["a"].confirm_contact()
    cluster.run(5)
    cluster.isolated = {"c"}
    cluster.run(2)
    contact = cluster["a"].contact()
    assert (contact.is_answered, contact.is_current, contact.has_met_members) == (True, True, False)
    cluster.run(2)
    assert cluster["a"].contact().has_met_members


def test_waking_node_does_not_wait_if_all_members_answer() -> None:
    cluster = WiredMachines()
    cluster.join("bc")
    cluster["a"].confirm_contact()
    cluster.run(0.1)
    assert cluster["a"].contact().has_met_members


@pytest.mark.parametrize("is_abandoned", [False, True])
def test_only_an_abandoned_member_passes_the_recovery_on(is_abandoned: bool) -> None:
    cluster = abandon_two()
    cluster["b"].greeted("c", cluster["c"].greeting())
    cluster["b"].set_abandoned(is_abandoned=is_abandoned)
    cluster["a"].confirm_contact()
    cluster.run(0.1)
    assert (cluster["a"].contact().recovery_age_s < 1) is is_abandoned


def test_node_in_doubt_learns_of_the_recovery_from_a_member_that_meets_it_much_later() -> None:
    cluster = abandon_two()
    cluster["a"].confirm_contact()
    cluster.run(10)
    cluster.write(b"written by no client")
    assert cluster["a"].contact().is_in_doubt
    cluster["b"].greeted("c", cluster["c"].greeting())
    cluster["b"].set_abandoned(is_abandoned=True)
    cluster.run(1)
    assert cluster["a"].contact().recovery_age_s < float("inf")


@pytest.mark.parametrize("state", ["following", "waking", "abandoned"])
def test_node_whose_leader_was_recovered_exits_unless_an_operator_must_decide(state: str) -> None:
    cluster = WiredMachines()
    cluster.join("bc")
    if state == "waking":
        cluster["b"].confirm_contact()
    cluster["b"].set_abandoned(is_abandoned=state == "abandoned")
    verdict = cluster["b"].judge("a", encode_opening(b"recovery", cluster["a"].log.history))
    assert verdict is (PeerDecision.LEFT_BEHIND if state == "following" else PeerDecision.REJECT)


def test_abandonment_survives_a_restart_but_not_a_recovery() -> None:
    cluster = WiredMachines()
    cluster["a"].set_abandoned(is_abandoned=True)
    cluster.run(0.1)
    cluster.restart("a")
    assert cluster["a"].log.is_abandoned
    cluster.start("a", recovered(cluster.take_image("a"), "a"))
    assert not cluster["a"].log.is_abandoned
