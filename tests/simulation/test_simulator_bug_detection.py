"""The simulator detects injected bugs. The catalog in tests/mutants has many more."""

from collections.abc import Callable, Iterator

import pytest
import structlog
from support.node.memory_home import MemoryCopy, MemoryReception
from support.virtual.raft_simulation import run_seed
from support.virtual.sim import runs as sim_runs
from support.virtual.sim.checks import PACE
from support.virtual.sim.front import Front
from support.virtual.sim.machines import ClientMachine

from holdfast.cluster.raft import raft as raft_module
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.leader import Leadership
from holdfast.cluster.raft.outbox import Outbox
from holdfast.cluster.raft.quorum_contact import QuorumContact
from holdfast.cluster.raft.reads import ReadRounds
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.seal.quorum_guard import QuorumWatch, WatchResult
from holdfast.core.pipeline import idempotency
from holdfast.proto.errors import Fatal
from holdfast.server.process.disk import DiskRoom

SEEDS = 60
"""The number of seeds within which a bug must be detected."""

RARE_SEEDS = 500
"""The same for the bugs in `RARE`. The rarest is detected by about one seed in a hundred."""


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    sim_runs.quiet()
    yield
    structlog.reset_defaults()


def a_sync_counts_for_what_came_after_it(patch: pytest.MonkeyPatch) -> None:
    def end_sync(journal: Journal) -> None:
        journal.synced, journal._in_flight, journal._meta_in_flight = journal.last_index, None, False

    patch.setattr(Journal, "end_sync", end_sync)


def a_failed_sync_is_ignored(patch: pytest.MonkeyPatch) -> None:
    synced = Outbox._synced
    patch.setattr(Outbox, "_synced", lambda outbox, leaving, error: synced(outbox, leaving, None))


def votes_leave_before_they_are_durable(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Outbox, "post", lambda outbox, node_id, message: outbox._deliver(node_id, message))


def votes_for_older_logs(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(raft_module, "log_is_up_to_date", lambda **_: True)


def reads_need_no_quorum(patch: pytest.MonkeyPatch) -> None:
    begin = ReadRounds.begin

    def answered(rounds: ReadRounds, stamp: int, commit: int) -> None:
        begin(rounds, stamp, commit)
        rounds.echoed(stamp)

    patch.setattr(ReadRounds, "begin", answered)


def reads_before_the_terms_own_entry(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Leadership, "read_ready", property(lambda leadership: True))


def retried_requests_count_again(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(StateMachine, "_remembered", lambda machine, key, now_ms: None)


def a_node_never_seals_itself(patch: pytest.MonkeyPatch) -> None:
    observe = QuorumWatch.observe

    def hold(watch: QuorumWatch, now_s: float, age_s: float, **facts: bool) -> WatchResult:
        observe(watch, now_s, age_s, **facts)  # the simulation unseals only a node whose watch is armed
        return WatchResult.HOLD

    patch.setattr(QuorumWatch, "observe", hold)


def what_waited_in_a_socket_counts_as_contact(patch: pytest.MonkeyPatch) -> None:
    def reported(contact: QuorumContact, contact_s: float) -> None:
        contact.known_s = max(contact.known_s, contact_s)

    patch.setattr(QuorumContact, "reported", reported)


def _leaves_suspension_out(patch: pytest.MonkeyPatch) -> None:
    """Ignore suspended time, as CLOCK_MONOTONIC does."""
    slept: dict[ClientMachine, float] = {}
    suspend, clock = ClientMachine.suspend, ClientMachine.clock

    def suspended(machine: ClientMachine, seconds: float) -> None:
        slept[machine] = slept.get(machine, 0.0) + seconds
        suspend(machine, seconds)

    patch.setattr(ClientMachine, "suspend", suspended)
    patch.setattr(ClientMachine, "clock", lambda machine: clock(machine) - PACE * slept.get(machine, 0.0))


def a_suspended_client_uses_what_it_read_long_ago(patch: pytest.MonkeyPatch) -> None:
    _leaves_suspension_out(patch)


def a_suspended_client_sends_a_write_again_that_is_forgotten(patch: pytest.MonkeyPatch) -> None:
    _leaves_suspension_out(patch)
    patch.setattr(ClientMachine, "use", lambda machine, register: None)


def a_retry_is_taken_however_late_it_comes(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(idempotency, "check", lambda request_id: None)
    patch.setattr(idempotency, "PROPOSE_AGE_MS_MAX", 10**9)


def a_node_gives_the_answer_that_it_was_auditing_when_it_was_sealed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Front, "_still_open", lambda front: True)


def a_leader_stores_without_room(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(DiskRoom, "check", lambda room, voters: None)


def copies_of_the_state_stay(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(MemoryCopy, "discard", lambda copy: None)
    patch.setattr(MemoryReception, "discard", lambda reception: None)


SEEN_BY = {
    a_leader_stores_without_room: 4, reads_before_the_terms_own_entry: 27,
    what_waited_in_a_socket_counts_as_contact: 96, a_node_gives_the_answer_that_it_was_auditing_when_it_was_sealed: 16,
    a_retry_is_taken_however_late_it_comes: 9, a_sync_counts_for_what_came_after_it: 7, reads_need_no_quorum: 7,
    a_suspended_client_sends_a_write_again_that_is_forgotten: 5, copies_of_the_state_stay: 4,
    a_failed_sync_is_ignored: 1, votes_for_older_logs: 1,
}  # fmt: skip
"""A seed that detects each bug that the first seed misses. It runs first, and the other seeds are the fallback."""

COMMON = [
    a_failed_sync_is_ignored, votes_leave_before_they_are_durable, votes_for_older_logs, retried_requests_count_again,
    a_node_never_seals_itself, a_suspended_client_uses_what_it_read_long_ago, a_leader_stores_without_room,
]  # fmt: skip
RARE = [fault for fault in SEEN_BY if fault not in COMMON]
"""Faults that few seeds detect. Which seeds do changes with the product, and the search can take minutes."""


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("broken", [*COMMON, *(pytest.param(fault, marks=pytest.mark.slow) for fault in RARE)])
@pytest.mark.exhaustive
def test_simulator_detects_injected_bugs(
    broken: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    broken(monkeypatch)
    with pytest.raises((AssertionError, Fatal)) as seen:  # noqa: PT012 - which seed sees it is open
        for seed in (SEEN_BY.get(broken, 0), *range(RARE_SEEDS if broken in RARE else SEEDS)):
            run_seed(seed)
    assert not isinstance(seen.value.__cause__, TypeError | AttributeError), "the patch no longer fits the product"
    print(str(seen.value).splitlines()[0])
