"""One seeded run of a simulated cluster: clients, faults and final checks (tests/simulation/DESIGN.md)."""

from typing import Any

from support.virtual.raft_world import CLOCK_SPREAD, Process, Violation, World
from support.virtual.sim.clients import REGISTERS, Clients, Write
from support.virtual.sim.faults import Faults
from support.virtual.sim.filling import Filling
from support.virtual.sim.front import GRACE_S, Front
from support.virtual.sim.history import Model, check_clients

from holdfast.cluster.raft.timing import Limits, Timing

__all__ = ["SECONDS", "SimulationRun", "Violation"]

SECONDS = 6.0
"""The duration of the fault phase in `make check` and `make simulate`."""

LONG_SECONDS = 40.0
"""The duration in one run of fifty, which also has long disk stalls."""

LONG_GRACE_S = 100.0
"""The quorum-loss grace period in one run of seven, because an operator may configure nodes to stay unsealed."""

CONVERGES_S = 20.0
"""The time limit for a healed cluster to converge."""

SERVES_S = 5.0
"""The time limit for a healed cluster to serve a write, and a read on every member."""

RUNS_S = 0.3
"""How long a resumed process must run before it counts as running."""

DISTANCES_S = (0.0, 0.035, 0.0, 0.0, 0.012, 0.0, 0.02, 0.0, 0.035, 0.0, 0.012)
"""The one-way delays between sites, by seed. Their number is coprime to the periods of the other choices."""

SMALL = Limits(
    log_tail=8,
    log_tail_bytes=2000,
    log_memory_bytes=100,
    log_lag=20,
    log_lag_bytes=5000,
    uncommitted_bytes=10_000,
    trim_step=5,
    trim_step_bytes=1000,
    trim_max=40,
    group_count=4,
    append_bytes=200,
    window_messages=4,
    apply_entries=3,
    snapshot_chunk_bytes=500,
    snapshot_window_bytes=2000,
)
TIMES = Timing(
    snapshot_bytes_per_s=60_000,
    snapshot_retry_s=0.15,
    snapshot_keep_s=1.0,
    snapshot_turn_s=0.5,
    away_s=0.4,
    disk_stall_s=0.6,
    challenge_s=0.3,
    meeting_s=0.3,
    round_trip_window_s=0.05,
    slow_sync_s=0.02,
    disk_probe_s=0.1,
    slow_leader_s=0.1,
    slow_transfer_pause_s=1.0,
    transfer_retry_s=1.0,
    impairment_s=0.1,
    recovery_hold_s=0.3,
    state_compare_s=0.1,
    scrub_interval_s=0.7,
)


class SimulationRun:
    """One seeded simulation run."""

    def __init__(self, seed: int, *, hashed: bool = False, grace_s: float | None = None) -> None:
        """grace_s: the quorum-loss grace period; None to derive it from the seed."""
        self.seed = seed
        self._grace_s = grace_s or (LONG_GRACE_S if seed % 7 == 6 else GRACE_S)
        self.seconds = LONG_SECONDS if seed % 50 == 9 else SECONDS
        joins = seed % 4 == 3
        resizes = seed % 8 == 7
        initial = "a" if resizes else "abcde" if seed % 4 == 1 else "abc"
        self.fronts: dict[str, Front] = {}
        self.world = World(
            seed,
            initial=initial,
            pool="abcde" if joins else initial,
            limits=SMALL,
            timing=TIMES,
            clock_spread=CLOCK_SPREAD,
            hashed=hashed,
            tolerances_s=(0.0, 0.2, 0.7) if seed % 3 == 2 else (),
            on_start=self._started,
        )
        self.world.network.distance_s = DISTANCES_S[seed % len(DISTANCES_S)]
        self.clients = Clients(self.world, self.fronts)
        self.faults = Faults(
            self.world, self.fronts, self.clients, members_change=joins, resizes=resizes, lasting=self.seconds > SECONDS
        )
        self.filling = Filling(self.world, self.fronts) if seed % 6 == 4 else None
        self.world.after(0.0, self._unseal)

    @property
    def writes(self) -> list[Write]:
        """All writes."""
        return self.clients.writes

    @property
    def reads(self) -> int:
        """The completed linearizable reads."""
        return self.clients.reads

    def _started(self, world: World, process: Process) -> None:
        self.fronts[process.node_id] = Front(world, process, grace_s=self._grace_s)

    def _unseal(self) -> None:
        """Unseal the nodes at different times, as an operator would."""
        for front in list(self.fronts.values()):
            process = front.process
            if process.alive and front.keys.sealed and (not self.faults.active or self.world.random.random() < 0.5):
                self.world.guard(process, front.unseal)
        self.world.after(0.08, self._unseal)

    def play(self, *, seconds: float | None = None) -> None:
        """Run the workload and faults, heal, and check. Raises Violation."""
        self.world.after(0.5, self.clients.begin)
        self.world.after(1.0, self.faults.begin)
        self.world.run(self.seconds if seconds is None else seconds)
        self.clients.active = False
        self.faults.end()
        self.world.trace.note("", "everything is mended")
        if self.filling is not None:
            self.filling.finish(CONVERGES_S)
        if self.seed % 3 == 0:
            self._lose_a_minority()
        self._come_together()
        self._serve()
        self._come_together()
        self.world.check_logs()
        self._check_history()

    def _lose_a_minority(self) -> None:
        """Kill some nodes permanently, leaving a voting majority in every membership that may be in force.

        A node whose disk no leader has reached yet cannot vote (cluster/raft/DESIGN.md, "Replaced disks" and
        "Histories"), even if it voted in the founding.
        """
        world = self.world
        voter_sets: set[tuple[str, ...]] = set()
        for process in world.processes.values():
            configurations = process.machine.log.configurations
            voter_sets |= {configurations.voters, configurations.previous.voters}
        unreached = {
            node_id
            for node_id, process in world.processes.items()
            if not process.machine.log.log_complete or process.machine.history_guard.is_blank
        }
        gone: set[str] = set()
        for node_id in world.random.sample(sorted(world.processes), len(world.processes)):
            dead = gone | {node_id}
            if all(2 * len((dead | unreached) & set(voters)) < len(voters) for voters in voter_sets if voters):
                gone = dead
        for node_id in sorted(gone):
            world.trace.count("fault: dead for good", node_id)
            world.crash(node_id)
        world.gone = frozenset(gone)

    def _living(self, leader: Process) -> list[str]:
        """The members that were not killed permanently."""
        return [name for name in leader.machine.log.configurations.peers if name not in self.world.gone]

    def _come_together(self) -> None:
        if not self.world.run(CONVERGES_S, until=self._converged):
            raise Violation(f"no agreement {CONVERGES_S} s after everything was mended")

    def _converged(self) -> bool:
        leader = self.world.leader()
        if leader is None or not leader.machine.ready:
            return False
        current = leader.machine.log.configurations
        if set(current.current.promoting) - self.world.gone or current.index > leader.machine.commit:
            return False
        last = leader.machine.log.last_index
        return all(
            self._serves(node_id) and self.world.processes[node_id].machine.applied == last
            for node_id in self._living(leader)
        )

    def _serves(self, node_id: str) -> bool:
        """Whether a node is up, has been running for a moment, and holds its keys."""
        process = self.world.processes.get(node_id)
        if process is None or process.paused_until_s > self.world.now_s - RUNS_S:
            return False
        return not self.fronts[node_id].keys.sealed

    def _serve(self) -> None:
        """A write, and a read at every member."""
        leader = self.world.leader()
        assert leader is not None
        probes = [self.clients.write(b"both")]

        def taken() -> bool:
            # A sealed leader rejects every attempt at once, and time must pass for it to be unsealed.
            if probes[-1].given_up and self.world.now_s > probes[-1].called_s + 0.05:
                probes.append(self.clients.write(b"both"))
            return any(probe.acknowledged is not None for probe in probes)

        if not self.world.run(SERVES_S, until=taken):
            raise Violation(f"no write was taken {SERVES_S} s after everything was mended")
        for node_id in self._living(leader):
            for _ in range(2):  # a node that detects a quorum loss late rejects one request, and is then unsealed
                answers = [self.clients.read(node_id, register) for register in REGISTERS]
                if self.world.run(SERVES_S / 2, until=lambda waited=answers: all(waited)):  # type: ignore[misc]
                    break
            else:
                raise Violation(f"{node_id} answered no read {SERVES_S} s after everything was mended")

    def _check_history(self) -> None:
        world = self.world
        model = Model(self.faults.restores)
        model.replay(world.applied)
        check_clients(self.clients, model, world.now_s)
        leader = world.leader()
        assert leader is not None
        digests = set()
        for node_id in self._living(leader):
            machine = world.processes[node_id].machine.machine
            digests.add(machine.state_digest)
            model.check_state(node_id, machine)
        if len(digests) != 1:
            raise Violation("state digests differ")

    # Failure reports

    def told(self, error: BaseException, *, last: int = 60) -> str:
        """Describe the events before an error, and how to reproduce it."""
        lines = self.world.trace.lines(last)
        return "\n".join(
            [
                f"seed {self.seed}: {type(error).__name__}: {error}",
                f"the last {len(lines)} events (virtual seconds, node, event):",
                *lines,
                f"replay it: make simulate SEEDS={self.seed}:{self.seed}",
            ]
        )


def run_seed(seed: int, **options: Any) -> SimulationRun:
    """Run one seed. Raises AssertionError with the trace if an invariant is violated."""
    story = SimulationRun(seed, **options)
    try:
        story.play()
    except Exception as error:
        raise AssertionError(story.told(error)) from error
    return story
