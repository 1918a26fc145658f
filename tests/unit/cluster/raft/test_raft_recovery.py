"""Recovery from permanent quorum loss: comparing survivors and writing the new membership atomically."""

from collections.abc import Sequence
from typing import Any

import msgspec
import pytest
from support.node.memory_store import MemoryStore
from support.virtual.raft_machine import entries_of, member, members, noop, put

from holdfast.cluster.raft import membership
from holdfast.cluster.raft.autopilot import AutopilotConfig
from holdfast.cluster.raft.entries import Entry, Kind, follow
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.lineage import (
    ID_BYTES,
    RECOVERIES_MAX,
    LineageRelation,
    PeerDecision,
    compare_lineages,
    judge,
)
from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.recovery import TERM_STEP, Survivor, plan, recover, survey
from holdfast.cluster.raft.snapshot_install import reconcile
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, StorageFailed

FIRST, SECOND = b"1" * ID_BYTES, b"2" * ID_BYTES


class Disk:
    """A stopped node's disk: its log as a list of terms, and how much of it was applied."""

    def __init__(
        self, name: str, terms: Sequence[int], *, applied: int = 1, names: str = "abcde", text: str = "v"
    ) -> None:
        self.name = name
        self.store, self.state = MemoryStore(), MemoryStore()
        self.journal = Journal(self.store, initial=membership.initial(members(names)))
        for term in terms:
            entry = entries_of(self.journal.last, put(b"k", b"%s%d" % (text.encode(), term)), term=term)[0]
            self.journal.append(entry)
        self.journal.setCurrentTerm(max([1, *terms]), None)
        self.journal.mark_log_complete()
        self.journal.note_founded()
        self.journal.sync()
        self.machine = StateMachine(self.state)
        self.machine.apply([self.journal.entry(index) for index in range(1, applied + 1)])

    def survey(self, **changes: Any) -> Survivor:
        made = survey(self.journal, self.machine, node_id=self.name, cluster_name="production")
        return msgspec.structs.replace(made, **changes)


def test_best_log_is_chosen_by_term_then_length() -> None:
    later = Disk("d", [1, 1, 3], applied=2).survey()
    longer = Disk("e", [1, 1, 2, 2, 2], applied=2).survey()
    made = plan([longer, later])
    assert made.best is later
    assert [standing.survivor.node_id for standing in made.comparisons] == ["d", "e"]
    beside = made.comparisons[1]
    assert (beside.shared_to, beside.missing, beside.dropped, beside.role) == (3, 1, 3, "voter")
    assert [lost.node_id for lost in made.lost] == ["a", "b", "c"]
    assert (made.committed, made.undecided, made.voters, made.may_lose) == (2, (3, 4), 5, True)
    assert made.term == 3 + TERM_STEP


def test_majority_can_abandon_restore_with_lost_file() -> None:
    stuck = {"restores": ((3, "aa"), (4, "bb")), "files": ("aa",)}
    disks = [Disk(name, [1, 1, 1, 1], names="abc") for name in "ab"]
    survivors = [disk.survey(**stuck) for disk in disks]
    assert plan(survivors).lacking == (("bb", ()),)
    given_up = plan(survivors, give_up_restore=True)
    assert (given_up.given_up_from, given_up.last_retained_index, given_up.undecided, given_up.lacking) == (
        4,
        3,
        (2, 3),
        (),
    )
    with pytest.raises(FailedPrecondition, match="nothing is lost"):
        plan([survivors[0], disks[1].survey(**stuck | {"files": ("bb",)})], give_up_restore=True)


def test_applied_restore_cannot_be_abandoned() -> None:
    waits = Disk("d", [1, 1, 1]).survey(restores=((3, "aa"),))
    with pytest.raises(FailedPrecondition, match="e already applied the restore that d is waiting for: leave d out"):
        plan([waits, Disk("e", [1, 1], applied=3).survey()], give_up_restore=True)


def test_a_log_that_ends_before_a_restore_keeps_its_lineage_and_its_time() -> None:
    disk = Disk("d", [1, 1])
    recover(disk.journal, member=member("d"), term=TERM_STEP, recovery_id=FIRST)
    recover(disk.journal, member=member("d"), term=2 * TERM_STEP, recovery_id=SECOND, given_up_from=3)
    after = Journal(disk.store.crash(unsynced_kept=0), initial=None)
    assert (after.last_index, after.last.term) == (3, 2 * TERM_STEP)
    assert after.configurations.current.lineage == FIRST + SECOND
    assert after.configurations.voters == ("d",)


def test_recovery_plan_is_independent_of_survivor_order() -> None:
    disks = [Disk("d", [1, 1]).survey(), Disk("e", [1, 1]).survey()]
    assert plan(disks) == plan(disks[::-1])


def test_half_of_even_voter_set_has_all_acknowledged_writes() -> None:
    made = plan([Disk("c", [1, 1], names="abcd").survey(), Disk("d", [1], names="abcd").survey()])
    assert (made.best.node_id, made.may_lose) == ("c", False)


def test_recovery_term_exceeds_all_survivor_terms() -> None:
    assert plan([Disk("d", [1]).survey(), Disk("e", [1]).survey(term=77)]).term == 77 + TERM_STEP


def test_non_overlapping_logs_report_missing_entry_count() -> None:
    best = Disk("d", [1] * 9, applied=9)
    best.journal.compact(8)
    made = plan([best.survey(), Disk("e", [1]).survey()])
    assert (made.comparisons[1].shared_to, made.comparisons[1].missing, made.comparisons[1].dropped) == (None, 8, 0)


def test_learner_can_be_best_survivor() -> None:
    disk = Disk("f", [1], names="abc")
    payload = membership.encode(membership.initial(members("abc")).with_learner(member("f")))
    disk.journal.append(follow(disk.journal.last, term=1, cluster_time_ms=9, kind=Kind.MEMBERSHIP, payload=payload))
    made = plan([disk.survey(), Disk("a", [1], names="abc").survey()])
    assert (made.best.node_id, made.comparisons[0].role, made.voters) == ("f", "learner", 3)


@pytest.mark.parametrize(
    ("survivors", "said"),
    [
        ([], "specify the data directories"),
        ([Disk("d", [1]).survey(), Disk("d", [1]).survey()], "d is given twice"),
        ([Disk("d", [1]).survey(), Disk("e", [1]).survey(cluster_name="test")], "different clusters"),
        ([Disk("x", [1]).survey()], "x is not a member according to its own log"),
        ([Disk("a", [1], names="abc").survey(), Disk("c", [1], names="abc").survey()], "nothing is lost: a, c are"),
        ([Disk("a", [1], names="a").survey()], "a is the only voter"),
        ([Disk("d", [1, 1]).survey(), Disk("e", [1, 1], text="w").survey()], "contradict each other at index 2"),
        ([Disk("d", [2, 2]).survey(), Disk("e", [1, 1], applied=3).survey()], "contradict each other at index 2"),
        ([Disk("d", [2]).survey(), Disk("e", [1, 1, 1], applied=3).survey()], "contradict each other at index"),
        ([Disk("d", [1]).survey(), Disk("e", [1]).survey(state_digest="00" * 16)], "contradict each other at index 1"),
        ([Disk("d", [1, 2]).survey(lineage=FIRST.hex()), Disk("e", [1]).survey()], "e was excluded by an earlier"),
        (
            [Disk("d", [1, 2]).survey(lineage=FIRST.hex()), Disk("e", [1]).survey(lineage=SECOND.hex())],
            "e and d were recovered separately",
        ),
    ],
)  # fmt: skip
def test_inapplicable_recovery_is_rejected(survivors: list[Survivor], said: str) -> None:
    with pytest.raises((FailedPrecondition, InvalidArgument), match=said):
        plan(survivors)


def test_incomplete_new_disk_does_not_count_toward_quorum() -> None:
    made = plan([Disk("a", [1], names="abc").survey(), Disk("c", [1], names="abc").survey(log_complete=False)])
    assert made.best.node_id == "c"
    assert made.may_lose


def test_uncommitted_bootstrap_is_not_quorum_loss() -> None:
    fresh = [Disk(name, [], names="abc").survey(log_complete=False, founded=False) for name in "ab"]
    with pytest.raises(FailedPrecondition, match="nothing is lost"):
        plan(fresh)


def test_a_recovered_log_has_one_voter_a_later_term_and_a_longer_lineage() -> None:
    disk = Disk("d", [1, 1])
    recover(disk.journal, member=member("d"), term=50, recovery_id=FIRST)
    again = Journal(disk.store.crash(), initial=None)
    assert again.configurations.current == Configuration((member("d"),), (), FIRST)
    assert (again.getCurrentTerm(), again.last.term, again.getVotedForNodeId()) == (50, 50, None)
    assert again.log_complete
    assert again.founded
    assert again.last_index == 4
    assert reconcile(again, disk.machine) == 1
    recover(again, member=member("d"), term=60, recovery_id=SECOND)
    assert again.configurations.current.lineage == FIRST + SECOND


def test_recovery_preserves_autopilot_config() -> None:
    disk = Disk("d", [1])
    told = msgspec.structs.replace(
        disk.journal.configurations.current, autopilot=AutopilotConfig(server_stabilization_time_s=77.0)
    )
    disk.journal.append(
        follow(disk.journal.last, term=1, cluster_time_ms=0, kind=Kind.MEMBERSHIP, payload=membership.encode(told))
    )
    disk.journal.sync()
    recovered = recover(disk.journal, member=member("d"), term=50, recovery_id=FIRST)
    assert recovered == msgspec.structs.replace(told, members=(member("d"),), lineage=FIRST)


def test_lineage_survives_membership_changes() -> None:
    configuration = Configuration((member("d"),), (), FIRST)
    grown = configuration.with_learner(member("f"))
    assert {c.lineage for c in (grown, grown.promoted("f"), grown.without("d"))} == {FIRST}


def test_recovery_count_is_limited() -> None:
    disk = Disk("d", [1])
    payload = membership.encode(Configuration((member("d"),), (), FIRST * RECOVERIES_MAX))
    disk.journal.append(follow(disk.journal.last, term=1, cluster_time_ms=9, kind=Kind.MEMBERSHIP, payload=payload))
    with pytest.raises(FailedPrecondition, match="limit of 128 recoveries"):
        recover(disk.journal, member=member("d"), term=50, recovery_id=FIRST)


class CrashingStore(MemoryStore):
    """A store whose process dies at the n-th change: before a write, after it, or in the sync."""

    steps = 10**9

    def _step(self) -> None:
        self.steps -= 1
        if self.steps < 0:
            raise StorageFailed("the process dies here")

    def write(self, puts: Sequence[tuple[bytes, bytes]], deletes: Sequence[bytes] = ()) -> None:
        self._step()
        super().write(puts, deletes)
        self._step()

    def sync(self) -> None:
        self._step()
        super().sync()
        self._step()


@pytest.mark.parametrize("kept", [0, 1])
@pytest.mark.parametrize("steps", range(5))
def test_recovery_is_crash_atomic(steps: int, kept: int) -> None:
    store = CrashingStore()
    journal = Journal(store, initial=membership.initial(members("abcde")))
    for entry in (*entries_of(journal.last, put(b"k", b"v"), put(b"k", b"w"), term=3),):
        journal.append(entry)
    journal.setCurrentTerm(4, "b")
    journal.sync()
    before = (journal.last_index, 4, "b", journal.configurations.voters)
    store.steps = steps
    died = False
    try:
        recover(journal, member=member("d"), term=50, recovery_id=FIRST)
    except StorageFailed:
        died = True
    assert died == (steps < 4)
    again = Journal(store.crash(unsynced_kept=kept), initial=None)
    found = (again.last_index, again.getCurrentTerm(), again.getVotedForNodeId(), again.configurations.voters)
    new = (before[0] + 1, 50, None, ("d",))
    assert found in ((new,) if steps >= 3 else (before, new))
    if steps < 1:
        assert found == before


@pytest.mark.parametrize(
    ("own", "other", "expected"),
    [
        (b"", b"", LineageRelation.SAME),
        (FIRST, FIRST, LineageRelation.SAME),
        (b"", FIRST, LineageRelation.AHEAD),
        (FIRST, b"", LineageRelation.BEHIND),
        (FIRST, FIRST + SECOND, LineageRelation.AHEAD),
        (FIRST, SECOND, LineageRelation.FOREIGN),
        (FIRST + SECOND, FIRST + FIRST, LineageRelation.FOREIGN),
    ],
)
def test_lineages_are_compared_by_prefix(own: bytes, other: bytes, expected: LineageRelation) -> None:
    assert compare_lineages(own, other) is expected


@pytest.mark.parametrize(
    ("own", "peer", "vouched", "lives", "expected"),
    [
        (b"", b"", True, True, PeerDecision.SPEAK),
        (FIRST, b"", True, True, PeerDecision.SPEAK),
        (b"", FIRST, False, False, PeerDecision.FOUNDED),
        (b"", FIRST, False, True, PeerDecision.FOUNDED),
        (b"", FIRST, True, False, PeerDecision.LEFT_BEHIND),
        (b"", FIRST, True, True, PeerDecision.REJECT),
        (FIRST, SECOND, True, False, PeerDecision.REJECT),
        (FIRST, SECOND, False, False, PeerDecision.REJECT),
    ],
)
def test_excluded_node_stops_unless_in_live_cluster(
    own: bytes, peer: bytes, vouched: bool, lives: bool, expected: PeerDecision
) -> None:
    assert judge(own, peer, log_complete=vouched, has_led_or_heard=lives) is expected


def test_a_survey_holds_enough_digests_of_a_long_log_to_compare_it() -> None:
    disk = Disk("d", [1])
    for _ in range(6000):
        disk.journal.append(noop(disk.journal.last, term=1))
    disk.journal.sync()
    survivor = disk.survey()
    known = dict(survivor.digests)
    assert set(range(6002 - 4096 + 1, 6003)) <= known.keys()
    assert {256, 512, 1024} <= known.keys()
    entry = disk.journal.entry(512)
    assert isinstance(entry, Entry)
    assert known[512] == entry.digest.hex()
