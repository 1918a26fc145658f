"""A simulated replica whose state has diverged stops, in any role, and the others continue."""

import contextlib
from collections.abc import Iterator, Sequence

import pytest
import structlog
from support.virtual.raft_machine import put
from support.virtual.raft_simulation import SMALL
from support.virtual.raft_world import World

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.consensus import Applied, Outcome
from holdfast.cluster.raft.entries import Entry
from holdfast.cluster.raft.state_machine import DATA, Chunk, StateMachine
from holdfast.proto.errors import Corruption, Diverged, HoldfastError

KEYS = (b"k0", b"k1", b"k2")
SEEDS = range(12)


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(50))
    yield
    structlog.reset_defaults()


class Scene:
    """A three-node cluster under continuous writes."""

    def __init__(self, seed: int) -> None:
        self.world = World(seed, initial="abc", pool="abc", limits=SMALL)
        self.written = 0
        self.world.after(0.0, self._client)
        self.run_until_written(6)
        self.world.may_stop = True

    def _client(self) -> None:
        leader = self.world.leader()
        if leader is not None:
            key = self.world.random.choice(KEYS)
            with contextlib.suppress(HoldfastError):
                leader.machine.propose(admit(put(key, b"v%d" % self.written)), self._done)
        self.world.after(0.02, self._client)

    def _done(self, result: Outcome | HoldfastError) -> None:
        self.written += isinstance(result, Applied)

    def run_until_written(self, count: int) -> None:
        wanted = self.written + count
        assert self.world.run(20.0, until=lambda: self.written >= wanted), "the cluster takes no writes"

    def victim(self, *, leads: bool) -> str:
        leader = self.world.leader()
        assert leader is not None
        others = sorted(set(self.world.processes) - {leader.node_id})
        return leader.node_id if leads else self.world.random.choice(others)

    def alter(self, node_id: str, key: bytes) -> None:
        """Alter a stored record and keep its checksums valid."""
        store = self.world.stores[node_id][1].store
        stored = store.get(DATA + key)
        if stored is not None:
            store.write([(DATA + key, stored[:-1] + bytes([stored[-1] ^ 1]))])

    def only_this_one_stops(self, node_id: str, *errors: type[HoldfastError]) -> None:
        assert self.world.run(20.0, until=lambda: bool(self.world.stopped)), "nobody noticed"
        self.run_until_written(10)
        [(stopped, fatal)] = self.world.stopped.items()
        assert (stopped, type(fatal) in errors) == (node_id, True), fatal
        assert self.world.run(5.0, until=lambda: node_id in self.world.refused), "it starts with wrong records again"
        others = [process for name, process in self.world.processes.items() if name != node_id]
        states = [process.machine.machine for process in others]
        index = min(state.applied.index for state in states)
        assert len({state.digest_at(index) for state in states}) == 1


@pytest.mark.parametrize("leads", [True, False])
def test_digest_comparison_detects_divergence_after_records_are_overwritten(leads: bool) -> None:
    for seed in SEEDS:
        scene = Scene(seed)
        victim = scene.victim(leads=leads)
        for process in scene.world.processes.values():
            process.machine.scrub._due_s = float("inf")  # scrub only when a comparison requests it
        for key in KEYS:
            scene.alter(victim, key)
        scene.only_this_one_stops(victim, Diverged, Corruption)


@pytest.mark.parametrize("leads", [True, False])
def test_scrub_detects_record_altered_on_disk(leads: bool) -> None:
    for seed in SEEDS:
        scene = Scene(seed)
        victim = scene.victim(leads=leads)
        store = scene.world.stores[victim][1].store
        store.write([(DATA + b"added", bytes(8) + b"never written")])
        scene.only_this_one_stops(victim, Corruption)


@pytest.mark.parametrize("leads", [True, False])
def test_replica_that_applies_differently_detects_divergence_from_majority(
    leads: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    for seed in SEEDS:
        scene = Scene(seed)
        victim = scene.victim(leads=leads)
        machine = scene.world.processes[victim].machine.machine

        def faulty(entries: Sequence[Entry], machine: StateMachine = machine) -> Chunk:
            chunk = StateMachine.apply(machine, entries)
            wrong = bytes(15) + bytes([machine.applied.index % 256])
            machine._meta = type(machine._meta)(machine._meta.format, machine._meta.at, wrong, machine._meta.content)
            machine._digests[machine.applied.index] = machine.state_digest
            return chunk

        monkeypatch.setattr(machine, "apply", faulty)
        scene.only_this_one_stops(victim, Diverged)


def test_without_agreeing_majority_only_provably_wrong_replica_stops() -> None:
    scene = Scene(3)
    scene.world.crash(scene.victim(leads=False))
    leader = scene.world.leader()
    assert leader is not None
    scene.run_until_written(5)
    scene.alter(scene.victim(leads=False), KEYS[0])
    assert scene.world.run(20.0, until=lambda: bool(scene.world.stopped))
    [(stopped, error)] = scene.world.stopped.items()
    assert stopped != leader.node_id
    assert isinstance(error, Corruption), "it read its records again, and only its own were wrong"
