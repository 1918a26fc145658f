"""A Raft simulation whose operator wipes, rebuilds and revives any set of machines, under their old names.

Several clusters then share node IDs and certificates. The checks tell them apart by the logs' digest chains alone.
"""

from collections import Counter
from collections.abc import Callable

from support.node.memory_home import MemoryHome
from support.node.memory_store import MemoryStore
from support.virtual.raft_machine import put
from support.virtual.raft_world import BEGINS_S, Chance, Process, Violation, World
from support.virtual.sim.checks import Checks

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.consensus import Applied, Role
from holdfast.cluster.raft.entries import Entry, chain
from holdfast.cluster.raft.history import FOUNDING_INDEX
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.quorum import is_majority
from holdfast.cluster.raft.timing import Limits
from holdfast.proto.errors import NotLeader
from holdfast.storage.feature_level import SEAL_KEY, FeatureLevel

STEPS = 14
REBUILD_S = 2.0
"""Rebuilding a machine takes longer than an election, as replacing a disk must."""

EXPECTED = (
    "fault: founding interrupted", "fault: level raised", "fault: majority wiped", "fault: minority wiped",
    "fault: partition", "fault: revived", "fault: switched off", "foreign peer reported", "read answered",
    "reunited", "snapshot installed", "write acknowledged",
)  # fmt: skip


class FoundingChecks(Checks):
    """Raft's safety properties for each founding, which is named by the digest of its first no-op."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.founding_of_disk: dict[str, bytes] = {}
        """For each machine, the founding of which its disk has committed an entry."""
        self.founding_of_entry: dict[bytes, bytes] = {}
        self._digests_at: dict[int, set[bytes]] = {}
        self._commits: dict[tuple[bytes, int], bytes] = {}
        self._terms: set[tuple[bytes, int, str]] = set()

    def appended(self, node_id: str, entry: Entry) -> None:
        if entry.index < FOUNDING_INDEX or entry.digest in self.founding_of_entry:
            return
        self._digests_at.setdefault(entry.index, set()).add(entry.digest)
        fields = (entry.index, entry.term, entry.cluster_time_ms, entry.kind, entry.payload)
        parents = [one for one in self._digests_at.get(entry.index - 1, ()) if chain(one, *fields) == entry.digest]
        self.founding_of_entry[entry.digest] = self.founding_of_entry[parents[0]] if parents else entry.digest

    def look(self, process: Process) -> None:
        machine, name = process.machine, process.node_id
        if machine.role is Role.LEADER:
            self._terms.add((self.founding_of_entry[machine.log.last.digest], machine.term, name))
        if machine.commit < FOUNDING_INDEX:
            return
        digest = machine.log.at(machine.commit).digest
        founding = self.founding_of_entry[digest]
        if machine.applied > FOUNDING_INDEX and self.founding_of_disk.setdefault(name, founding) != founding:
            raise Violation(f"the data of {name} was replaced by another cluster's")
        if self._commits.setdefault((founding, machine.commit), digest) != digest:
            raise Violation(f"one cluster committed two entries at index {machine.commit}")
        if machine.leader_id and (founding, machine.term, machine.leader_id) not in self._terms:
            raise Violation(f"{name} follows {machine.leader_id}, the leader of another cluster")

    def is_committed(self, founding: bytes) -> bool:
        return any(one == founding for one, _ in self._commits)

    def _skip(self, *_arguments: object) -> None:
        """Replace the checks that assume one cluster."""

    applied_entry = _same_state = _voted = _skip


class RebuiltWorld(World):
    checks_type = FoundingChecks


class Operator:
    """One seed. In every third, the first cluster was founded by a release without history IDs."""

    def __init__(self, seed: int) -> None:
        self.names = "abcde" if seed % 4 == 0 else "abc"
        limits = Limits(log_tail=2, trim_step=2)
        self.world = world = RebuiltWorld(seed, initial=self.names, pool=self.names, limits=limits)
        self.checks = world.checks
        self.random = world.random
        self._upgraded = seed % 3 == 0
        self._acknowledged: dict[bytes, list[bytes]] = {}
        self._writes = 0

    def run(self) -> None:
        if self._upgraded:
            self.found_without_id()
        self.world.chance = self.random.choice([Chance(), Chance(drop=0.05, duplicate=0.05, reorder=0.2)])
        steps: list[Callable[[], None]] = [self._switch_off, self._wipe, self._partition, self._interrupt_founding]
        steps += [self._revive, self._revive, self._rebuild_beside_survivors, self.raise_level, self._restart_leader]
        self.start_clients()
        for _ in range(STEPS):
            self.random.choice(steps)()
            self.world.run(self.random.choice([0.01, 0.7, 1.5]))
        self._reunite()

    def found_without_id(self) -> None:
        machines = [process.machine for process in self.world.processes.values()]
        for machine in machines:
            machine._founding_id = bytes
        assert self.world.run(20.0, until=lambda: all(machine.applied >= FOUNDING_INDEX for machine in machines))

    # Clients

    def start_clients(self) -> None:
        """Write at every leader and read at one node, for the whole run."""
        self._writes += 1
        self._write(b"key-%d" % self._writes, b"value")
        if self.world.processes:
            self._read(self.random.choice(list(self.world.processes.values())))
        self.world.after(0.3 * self.random.random(), self.start_clients)

    def _write(self, key: bytes, value: bytes) -> None:
        for process in self.world.processes.values():

            def done(result: object, process: Process = process) -> None:
                if isinstance(result, Applied):
                    self.world.trace.count("write acknowledged", process.node_id)
                    self._acknowledged.setdefault(self._founding(process.machine.log), []).append(key)

            try:
                process.machine.propose(admit(put(key, value)), done)
            except NotLeader:
                continue

    def _read(self, process: Process) -> None:
        latest = {founding: keys[-1] for founding, keys in self._acknowledged.items()}

        def done(result: object) -> None:
            key = latest.get(self._founding(process.machine.log))
            if isinstance(result, int) and key is not None:
                self.world.trace.count("read answered", process.node_id)
                if process.machine.machine.get(key) is None:
                    raise Violation(f"a linearizable read at {process.node_id} misses an acknowledged write")

        process.machine.read(done)

    def _founding(self, log: Journal) -> bytes:
        return self.checks.founding_of_entry.get(log.last.digest, b"")

    # The operator's steps

    def _some(self) -> list[str]:
        return self.random.sample(self.names, self.random.randint(1, len(self.names)))

    def _switch_off(self, names: list[str] | None = None) -> None:
        for name in self._some() if names is None else names:
            if name in self.world.processes:
                self.world.trace.count("fault: switched off", name)
                self.world.crash(name)

    def _revive(self, names: list[str] | None = None) -> None:
        for name in self._some() if names is None else names:
            if name not in self.world.processes:
                self.world.trace.count("fault: revived", name)
                self.world.start(name)

    def _wipe(self, names: list[str] | None = None) -> None:
        names = self._some() if names is None else names
        share = "majority" if is_majority(len(names), len(self.names)) else "minority"
        self.world.trace.count(f"fault: {share} wiped", detail="".join(names))
        self._switch_off(names)
        self.world.run(REBUILD_S)
        for name in self.names:
            if name in names or self._missed_founding_commit(name):
                self._switch_off([name])
                self.world.stores[name] = (MemoryStore(), MemoryHome())
                self.checks.founding_of_disk.pop(name, None)
        self._revive(names)

    def _missed_founding_commit(self, name: str) -> bool:
        """Whether a disk could pass its ID to a second founding (cluster/raft/DESIGN.md, "Histories", the limits)."""
        log = Journal(MemoryStore.of(self.world.stores[name][0].durable), initial=None)
        return log.history.since_founding and not log.founded and self.checks.is_committed(self._founding(log))

    def _rebuild_beside_survivors(self) -> None:
        self._switch_off(list(self.names))
        self._wipe(self.random.sample(self.names, len(self.names) // 2 + 1))

    def _interrupt_founding(self) -> None:
        """Switch machines off and on within milliseconds of a new cluster's first election."""
        self._rebuild_beside_survivors()
        if self.world.run(3.0, until=lambda: self.world.leader() is not None):
            self.world.trace.count("fault: founding interrupted")
            self._write(b"first", b"value")
            self.world.run(0.006 * self.random.random())
            self._switch_off()
            self._revive()

    def _restart_leader(self) -> None:
        if (leader := self.world.leader()) is not None:
            self._switch_off([leader.node_id])
            self._revive([leader.node_id])

    def _partition(self) -> None:
        self.world.trace.count("fault: partition")
        self.world.network.separate(self._some())
        self.world.after(3.0 * self.random.random(), self.world.network.heal)

    def raise_level(self) -> None:
        self.world.trace.count("fault: level raised")
        self._write(SEAL_KEY, bytes([FeatureLevel.V0_5]))

    def _reunite(self) -> None:
        """Start everything. A cluster with a quorum must work, and take in the others once they are wiped."""
        world = self.world
        world.network.heal()
        world.chance = Chance()
        self._revive(list(self.names))
        world.run(3.0)
        machines = [process.machine for process in world.processes.values()]
        if any(machine.history_guard.foreign_peers for machine in machines):
            world.trace.count("foreign peer reported")
        logs = [machine.log for machine in machines if not machine.history_guard.is_blank]
        voters = Counter(self._founding(log) for log in logs if log.log_complete)
        working = next((one for one, count in voters.items() if is_majority(count, len(self.names))), b"")
        if not working:
            return
        if not world.run(20.0, until=lambda: any(machine.ready for machine in machines)):
            raise Violation("a cluster with a quorum elects no leader")
        world.run(0.5)
        leader_id = next(machine.node_id for machine in machines if machine.ready)
        self._wipe([machine.node_id for machine in machines if leader_id in machine.history_guard.foreign_peers])
        keys = list(self._acknowledged.get(working, ()))
        for _ in range(40):
            world.run(0.5)
            if all(None not in process.machine.machine.values(keys) for process in world.processes.values()):
                world.trace.count("reunited")
                return
        raise Violation("an acknowledged write does not reach every member")


def run_seeds(seeds: range) -> Counter[str]:
    """Run the seeds and return their event counts. Raises Violation with the end of the trace."""
    total: Counter[str] = Counter(schedules=len(seeds))
    for seed in seeds:
        operator = Operator(seed)
        try:
            operator.run()
        except AssertionError as error:
            trace = "\n".join(operator.world.trace.lines(60))
            raise Violation(f"{trace}\nmake simulate-rebuilds SEEDS={seed}:{seed}: {error}") from error
        total.update(operator.world.trace.counts)
        total["virtual seconds"] += round(operator.world.now_s - BEGINS_S)
    return total
