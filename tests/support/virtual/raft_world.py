"""The Raft simulator: virtual time, a seeded network, disks that lose unsynced writes, and process faults.

Consensus machines, journals and state machines are the product's. Only time, links, disks and the worker thread are
simulated. All randomness comes from one seeded generator, so a seed replays exactly.
"""

import enum
import heapq
import random
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from support.node.memory_home import MemoryHome
from support.node.memory_store import MemoryStore
from support.virtual.raft_machine import member, members
from support.virtual.sim.bounds import Bounds
from support.virtual.sim.checks import Checks, Violation, WatchedJournal, WatchedMachine
from support.virtual.sim.contact import Contact
from support.virtual.sim.disk import Worker
from support.virtual.sim.network import Chance, Network, WorldLinks
from support.virtual.sim.trace import Trace

from holdfast.cluster.raft import membership, restore
from holdfast.cluster.raft.consensus import Outcome, Role
from holdfast.cluster.raft.entries import Entry
from holdfast.cluster.raft.lease import CLOCK_ERROR
from holdfast.cluster.raft.raft import Raft
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.cluster.raft.transport import LinksTransport
from holdfast.proto.errors import Diverged, Fatal, OutcomeUnknown

__all__ = ["CLOCK_SPREAD", "Chance", "Clock", "Died", "Process", "Queue", "Violation", "World"]

CLOCK_SPREAD = CLOCK_ERROR
"""The maximum drift of a node's clock, which is the drift that a leader lease tolerates."""


BEGINS_S = 100.0
"""The start time of every simulation."""


class Died(BaseException):
    """The process lost its power in the middle of a step."""


class Clock:
    """A node's monotonic clock, with its own offset and rate."""

    def __init__(self, world: World, *, begins_s: float, rate: float) -> None:
        self._world = world
        self._then_s, self._own_s = world.now_s, begins_s
        self.rate = rate

    def __call__(self) -> float:
        """Seconds."""
        return self._own_s + (self._world.now_s - self._then_s) * self.rate

    def drift(self, rate: float) -> None:
        """Change the clock's rate."""
        self._own_s, self._then_s = self(), self._world.now_s
        self.rate = rate


class Queue(enum.Enum):
    """A queue of events for a paused process."""

    PEERS = "sockets of members, and the worker's pipe"
    CLIENTS = "sockets of clients"
    TIMERS = "timers that are due"


@dataclass
class Process:
    """A node's process, from start to crash.

    sessions: the session number for each receiver.
    waiting: the events that a paused process handles when it resumes.
    """

    node_id: str
    machine: Raft
    transport: LinksTransport
    clock: Clock
    contact: Contact
    worker: Worker
    sessions: dict[str, int] = field(default_factory=dict)
    wanted: set[str] = field(default_factory=set)
    paused_until_s: float = 0.0
    waiting: dict[Queue, deque[Callable[[], None]]] = field(default_factory=lambda: {q: deque() for q in Queue})
    tick_scheduled: bool = False
    timer_due_s: float = float("inf")
    alive: bool = True

    @property
    def name(self) -> str:
        """The node ID that peers see. A clone has the ID of its original (see `World.copy_machine`)."""
        return self.node_id.lower()


class World:
    """Nodes, network, disks and time. `pool` names all nodes that may exist, `initial` the first members.

    on_start: called for every new process.
    clock_spread: see CLOCK_SPREAD; 0 gives every node the world's time.
    tolerances_s: each start of a node draws its `Timing.silence_tolerance_s` from these.
    """

    checks_type = Checks

    def __init__(
        self,
        seed: int,
        *,
        initial: str,
        pool: str,
        limits: Limits,
        timing: Timing | None = None,
        clock_spread: float = 0.0,
        hashed: bool = False,
        tolerances_s: Sequence[float] = (),
        on_start: Callable[[World, Process], None] = lambda _world, _process: None,
    ) -> None:
        self.random = random.Random(seed)
        self.now_s = BEGINS_S
        self.initial = initial
        self.pool = pool
        self.limits = limits
        self.timing = timing or Timing(
            snapshot_bytes_per_s=60_000,
            snapshot_retry_s=0.15,
            snapshot_keep_s=1.0,
            away_s=0.4,
            state_compare_s=0.1,
            scrub_interval_s=0.7,
        )
        self.clock_spread = clock_spread
        self.tolerances_s = tolerances_s
        self.on_start = on_start
        self.trace = Trace(lambda: self.now_s, hashed=hashed)
        self.checks = self.checks_type(self)
        self.bounds = Bounds(self)
        self.network = Network(self)
        self.may_stop = False
        self.stopped: dict[str, Fatal] = {}
        self.refused: set[str] = set()
        self.death_in_install = 0.0
        self.installs = 0
        self.deaths_in_install = 0
        self.disk_delay_s = 0.0005
        self.slow_disks: dict[str, float] = {}
        self.stuck_disks: set[str] = set()
        self.gone: frozenset[str] = frozenset()
        """The nodes that are permanently down and cannot be restarted."""
        self.processes: dict[str, Process] = {}
        self.stores = {node_id: (MemoryStore(), MemoryHome()) for node_id in pool}
        self.contents: dict[bytes, list[tuple[bytes, bytes]]] = {}
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._sequence = 0
        for node_id in pool:
            self.start(node_id)
        self.after(0.0, self.network.keep_sessions)

    # Component state

    @property
    def chance(self) -> Chance:
        """The network's fault probabilities."""
        return self.network.chance

    @chance.setter
    def chance(self, chance: Chance) -> None:
        self.network.chance = chance

    @property
    def blocked(self) -> set[tuple[str, str]]:
        """The blocked link directions."""
        return self.network.blocked

    @blocked.setter
    def blocked(self, blocked: set[tuple[str, str]]) -> None:
        self.network.blocked = blocked

    @property
    def applied(self) -> dict[int, tuple[Entry, list[Outcome]]]:
        """The applied entry at each index."""
        return self.checks.applied

    @property
    def leaders(self) -> dict[int, str]:
        """The leader of each term."""
        return self.checks.leaders

    def check_logs(self) -> None:
        """See Checks.logs and Bounds."""
        self.checks.logs()
        self.bounds.look()

    # Time

    def after(self, delay_s: float, event: Callable[[], None]) -> None:
        """Schedule a callback."""
        self._at(self.now_s + delay_s, event)

    def _at(self, time_s: float, event: Callable[[], None]) -> None:
        self._sequence += 1
        heapq.heappush(self._events, (time_s, self._sequence, event))

    def run(self, seconds: float, *, until: Callable[[], bool] = lambda: False) -> bool:
        """Advance time, and return whether `until` became true."""
        end = self.now_s + seconds
        while self._events and self._events[0][0] <= end:
            self.now_s, _, event = heapq.heappop(self._events)
            event()
            if until():
                return True
        self.now_s = end
        return until()

    # Processes

    def start(self, node_id: str) -> None:
        """Start a node on whatever its disk holds."""
        name = node_id.lower()
        journal_store, home = self.stores[node_id]
        links = WorldLinks(self.network)
        transport = LinksTransport(links)
        known = membership.initial(members(self.initial)) if name in self.initial else None
        box: list[Process] = []
        worker = Worker(self, node_id)
        clock = Clock(self, begins_s=self.now_s, rate=1.0)
        if self.clock_spread:
            clock = Clock(self, begins_s=1000.0 * self.random.random(), rate=self.clock_rate())
        self.trace.note(node_id, "starts")
        machine = Raft(
            name,
            journal=WatchedJournal(self.checks, node_id, journal_store, initial=known),
            machine=WatchedMachine(self.checks, node_id, home.store),
            home=home,
            transport=transport,
            clock=clock,
            rng=random.Random(self.random.getrandbits(32)),
            run_job=worker.run,
            wake=lambda: self._wake(box[0]) if box else None,
            on_applied=lambda _index, _keys: None,
            on_content_wanted=lambda sha256: self.after(
                0.3 * self.random.random(), lambda: self.guard(box[0], lambda: self.provide(box[0], sha256))
            ),
            timing=self._draw_timing(),
            limits=self.limits,
        )
        machine.eligible = True
        process = Process(node_id, machine, transport, clock, Contact(name, self.pool, self.now_s), worker)
        home.on_step = lambda step: self._install_step(node_id, step)
        box.append(process)
        worker.process = process
        links.attach(process)
        self.processes[node_id] = process
        self.checks.voter_sets.add(machine.log.configurations.voters)
        self.on_start(self, process)
        self.after(self.random.random() * 0.01, lambda: self._timer(process))

    def copy_machine(self, node_id: str) -> str:
        """Start a clone with the same disk, name and certificate at another address, and return its simulator name.

        The clone connects to the members, which still connect to the original.
        """
        copy = node_id.upper()
        journal_store, home = self.stores[node_id]
        self.stores[copy] = MemoryStore.of(journal_store.durable), MemoryHome(MemoryStore.of(home.store.durable))
        self.start(copy)
        return copy

    def _draw_timing(self) -> Timing:
        if not self.tolerances_s:
            return self.timing
        return replace(self.timing, silence_tolerance_s=self.random.choice(self.tolerances_s))

    def clock_rate(self) -> float:
        """Draw a clock rate."""
        return 1.0 + self.clock_spread * (2.0 * self.random.random() - 1.0)

    def crash(self, node_id: str) -> None:
        """Simulate a power loss. Unsynced writes may be lost, each atomically. After a failed sync, all are lost."""
        process = self.processes.pop(node_id)
        process.alive = False
        self.trace.note(node_id, "loses power")
        process.machine.fail_all(lambda: OutcomeUnknown("the process ended"))
        for peer in sorted(self.processes):
            self.network.session_down(process.node_id, peer)
        journal_store, home = self.stores[node_id]
        keeps = 0 if self._disk_failed(node_id) else 1
        self.stores[node_id] = (
            journal_store.crash(unsynced_kept=keeps * self.random.randint(0, journal_store.unsynced_writes)),
            home.crash(unsynced_kept=keeps * self.random.randint(0, home.store.unsynced_writes)),
        )

    def _install_step(self, node_id: str, step: str) -> None:
        """Possibly inject a power loss between the steps of a snapshot install."""
        self.installs += 1
        if step == "after":
            self.trace.count("snapshot installed", node_id)
        if self.random.random() < self.death_in_install:
            self.deaths_in_install += 1
            self.trace.count("death in an install", node_id)
            raise Died

    def pause(self, node_id: str, seconds: float) -> None:
        """Stop the process for a while, as SIGSTOP does. What arrives meanwhile waits, and is read when it resumes."""
        process = self.processes[node_id]
        process.paused_until_s = max(process.paused_until_s, self.now_s + seconds)

    def guard(self, process: Process, step: Callable[[], None], queue: Queue = Queue.PEERS) -> None:
        """Run a step of a process that is alive, now or when it is resumed."""
        if not process.alive:
            return
        waits = any(process.waiting.values())
        if process.paused_until_s > self.now_s or waits:
            if not waits:
                self._at(process.paused_until_s, lambda: self._resume(process))
            process.waiting[queue].append(step)
        else:
            self._step(process, step)

    def _resume(self, process: Process) -> None:
        """Process the queued events, each queue in order.

        Sockets are read in random order and before timers, as in asyncio.
        """
        if process.paused_until_s > self.now_s:
            self._at(process.paused_until_s, lambda: self._resume(process))
            return
        order = [Queue.PEERS, Queue.CLIENTS] if self.random.random() < 0.5 else [Queue.CLIENTS, Queue.PEERS]
        queues = [process.waiting[queue] for queue in (*order, Queue.TIMERS)]
        while process.alive and (queue := next(filter(None, queues), None)) is not None:
            self._step(process, queue.popleft())

    def _step(self, process: Process, step: Callable[[], None]) -> None:
        try:
            step()
        except Died:
            self.crash(process.node_id)
            return
        except Fatal as error:
            self._ended(process, error)
            return
        self.checks.look(process)

    def _ended(self, process: Process, error: Fatal) -> None:
        """Stop the process after a fatal error, which must have a legitimate cause."""
        if isinstance(error.__cause__, Violation):
            raise error.__cause__
        self.stopped[process.node_id] = error
        if not (self.may_stop or self._disk_failed(process.node_id)):
            raise Violation(f"{process.node_id} stopped itself: {error}") from error
        self.trace.count("stopped by a failed sync", process.node_id)
        if process.alive:
            self.crash(process.node_id)
        self.after(self.random.random(), lambda: self._start_again(process.node_id))

    def _start_again(self, node_id: str) -> None:
        """Restart an exited node, as a service manager would. A condemned node does not start."""
        if node_id not in self.processes and node_id not in self.gone:
            try:
                self.start(node_id)
            except Diverged:
                self.refused.add(node_id)

    def _disk_failed(self, node_id: str) -> bool:
        journal_store, home = self.stores[node_id]
        return journal_store._failed or home.store._failed

    def _timer(self, process: Process) -> None:
        if not process.alive:
            return
        if process.paused_until_s > self.now_s:
            self._at(process.paused_until_s, lambda: self._timer(process))
            return
        process.timer_due_s = float("inf")
        self.guard(process, process.machine.doTick)
        self._rest(process)

    def _rest(self, process: Process) -> None:
        """Schedule the timer for the machine's next deadline, or slightly later."""
        due_s = process.machine.due_s
        if process.alive and due_s < process.timer_due_s:
            process.timer_due_s = due_s
            wait_s = (due_s - process.clock()) / process.clock.rate
            wait_s = (wait_s if wait_s > 0 else self.timing.tick_s) + 0.002 * self.random.random()
            self.after(wait_s, lambda: self._timer_of(process, due_s))

    def _timer_of(self, process: Process, due_s: float) -> None:
        if due_s == process.timer_due_s:  # otherwise an earlier timer replaced it
            self._timer(process)

    def _wake(self, process: Process) -> None:
        if not process.tick_scheduled:
            process.tick_scheduled = True
            self.after(0.0001, lambda: self._woken(process))

    def _woken(self, process: Process) -> None:
        process.tick_scheduled = False
        self.guard(process, process.machine.doTick)
        self._rest(process)

    def free_disk(self, node_id: str) -> None:
        """Resume a stalled disk."""
        self.stuck_disks.discard(node_id)
        if node_id in self.processes:
            self.processes[node_id].worker.go_on()

    def provide(self, process: Process, sha256: bytes) -> None:
        """Stage a snapshot's records (`contents`) on a node for a restore, as a step of its process.

        As in `cluster/snapshot`, this is rejected while an entry waits for another snapshot.
        """
        if process.machine.restores.wanted not in (b"", sha256):
            return
        if (earlier := process.machine.restores.drop()) is not None:
            earlier.discard()
        content = self.stores[process.node_id][1].stage()
        store = content.open()
        for _ in restore.fill(store, self.contents[sha256]):
            pass
        store.close()
        process.machine.prepare_content(sha256, content)

    def leader(self) -> Process | None:
        """Return the process with the highest term among those that consider themselves leader."""
        leaders = [p for p in self.processes.values() if p.machine.role is Role.LEADER]
        return max(leaders, key=lambda p: p.machine.term, default=None)

    def add_member(
        self, node_id: str, *, voter: bool = True
    ) -> Callable[[membership.Configuration], membership.Configuration]:
        """The change that adds a member of the pool."""
        return lambda configuration: configuration.with_learner(member(node_id, voter=voter))
