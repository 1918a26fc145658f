"""The faults of the Raft simulation.

To add a fault: write a method here, name it in `_FAULTS` with its weight, and name what it counts in
`tests/simulation/test_raft_simulation.py`.
"""

import hashlib
import math
from collections.abc import Callable
from dataclasses import dataclass

from support.virtual.raft_world import Process, World
from support.virtual.sim.clients import REGISTERS, Clients
from support.virtual.sim.front import Front
from support.virtual.sim.network import Chance

from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.restore import Restoration
from holdfast.proto.errors import AlreadyExists, Fatal, HoldfastError

_QUICK_DISK_S = 0.0005


class Faults:
    """Injects a fault about every 0.2 seconds, until `active` is cleared.

    Each seed draws its own subset and weights (swarm testing), so that runs differ in more than their order.
    """

    def __init__(
        self,
        world: World,
        fronts: dict[str, Front],
        clients: Clients,
        *,
        members_change: bool,
        resizes: bool = False,
        lasting: bool = False,
    ) -> None:
        self._world = world
        self._random = world.random
        self._fronts = fronts
        self._clients = clients
        self.active = False
        self.restores: list[Restore] = []
        self._is_growing = True
        weights = {
            **_FAULTS,
            **(_MEMBER_FAULTS if members_change else {}),
            **(_RESIZING_FAULTS if resizes else {}),
            **(_LASTING_FAULTS if lasting else {}),
        }
        kinds = [kind for kind in weights if kind in _ALWAYS or self._random.random() < 0.7]
        self._kinds = [kind for kind in kinds for _ in range(weights[kind])]

    def begin(self) -> None:
        """Start injecting faults."""
        self.active = True
        self._world.death_in_install = 0.3
        self._next()

    def end(self) -> None:
        """Heal all links and disks, and restart and unseal the nodes. Paused processes resume on schedule."""
        world = self._world
        self.active = False
        world.death_in_install = 0.0
        world.network.heal()
        world.chance = Chance()
        world.disk_delay_s = _QUICK_DISK_S
        world.slow_disks.clear()
        for node_id in sorted(world.stuck_disks):
            world.free_disk(node_id)
        for machine in self._clients.machines:
            machine.wake()
        for journal_store, home in world.stores.values():
            journal_store.fail_next_sync = home.store.fail_next_sync = False
        for node_id in sorted(world.processes):
            if node_id.isupper():
                self._end_copy(node_id)
        for node_id in world.pool:
            self._start(node_id)

    def _next(self) -> None:
        if self.active:
            kind = self._random.choice(self._kinds)
            kind(self)
            self._world.check_logs()
            self._world.after(0.05 + 0.35 * self._random.random(), self._next)

    def _count(self, what: str, node_id: str = "", detail: str = "") -> None:
        self._world.trace.count(f"fault: {what}", node_id, detail)

    # Target selection

    def _victim(self) -> str:
        leader = self._world.leader()
        if leader is not None and self._random.random() < 0.5:
            return leader.node_id
        return self._random.choice(self._world.pool)

    def _living_victim(self) -> str:
        victim = self._victim()
        if victim in self._world.processes:
            return victim
        return self._random.choice(sorted(self._world.processes) or [""])

    # Processes

    def crash(self) -> None:
        """Cut a node's power. A later fault restarts it."""
        if victim := self._living_victim():
            self._count("crash", victim)
            self._world.crash(victim)

    def crash_all(self) -> None:
        """Cut the power of all nodes."""
        self._count("crash of all nodes")
        for node_id in sorted(self._world.processes):
            self._world.crash(node_id)
        for node_id in self._world.pool:
            self._world.after(0.3 * self._random.random(), lambda node_id=node_id: self._start(node_id))  # type: ignore[misc]

    def start(self) -> None:
        """Restart a node that is down."""
        down = [node_id for node_id in self._world.pool if node_id not in self._world.processes]
        if down:
            self._start(self._random.choice(down))

    def _start(self, node_id: str) -> None:
        if node_id not in self._world.processes and node_id not in self._world.gone:
            self._world.start(node_id)

    def absence(self) -> None:
        """Keep a node down until the others have trimmed the entries that it lacks."""
        if victim := self._living_victim():
            self._count("long absence", victim)
            self._world.crash(victim)
            self._world.after(0.8, lambda: self._start(victim))

    def copied_machines(self) -> None:
        """Run clones of one node, or of all, that can reach the originals for a while."""
        running = [node_id for node_id in self._world.pool if node_id in self._world.processes]
        if not running or any(node_id.isupper() for node_id in self._world.processes):
            return
        chosen = running if self._random.random() < 0.5 else [self._random.choice(running)]
        self._count("copied machines", "", "".join(chosen))
        for node_id in chosen:
            copy = self._world.copy_machine(node_id)
            self._world.after(0.5 + self._random.random(), lambda copy=copy: self._end_copy(copy))  # type: ignore[misc]

    def _end_copy(self, copy: str) -> None:
        if copy in self._world.processes:
            self._world.crash(copy)

    def quick_restart(self) -> None:
        """Cut a member off from the leader, and restart another just before the first may start an election."""
        leader = self._world.leader()
        others = [node_id for node_id in sorted(self._world.processes) if leader and node_id != leader.node_id]
        if leader is None or len(others) < 2:
            return
        deaf, victim = self._random.sample(others, 2)
        self._count("quick restart", victim, f"while {deaf} does not hear {leader.node_id}")
        self._world.blocked.add((leader.node_id, deaf))
        self._world.after(0.25 + 0.35 * self._random.random(), lambda: self._restart(victim))

    def _restart(self, node_id: str) -> None:
        if self.active and node_id in self._world.processes:
            self._world.crash(node_id)
            self._world.after(0.01, lambda: self._start(node_id))

    def pause(self) -> None:
        """Pause a process for less or more than the quorum-loss grace period."""
        if victim := self._living_victim():
            seconds = self._random.choice([0.1, 0.3, 0.6, 1.0, 1.6, 2.5]) * (0.7 + 0.6 * self._random.random())
            self._count("pause", victim, f"for {seconds:.3f} s")
            self._world.pause(victim, seconds)

    def cut_off_while_stopped(self) -> None:
        """Pause and isolate a process, so that it receives only its buffered messages when it resumes."""
        if victim := self._living_victim():
            self._count("cut off while stopped", victim)
            self._world.pause(victim, 0.8 + self._random.random())
            self._world.after(0.1 * self._random.random(), lambda: self._cut_off(victim))

    def _cut_off(self, node_id: str) -> None:
        if self.active:
            self._world.network.separate({node_id})

    def clock(self) -> None:
        """Change a clock's rate."""
        if victim := self._living_victim():
            process = self._world.processes[victim]
            process.clock.drift(self._world.clock_rate())
            self._count("clock drift", victim, f"to {process.clock.rate:.4f}")

    def suspend_client(self) -> None:
        """Suspend a client's machine for less or more than its request deadline."""
        seconds = self._random.choice((0.3, 1.5, 2.5, 4.0)) * (0.7 + 0.6 * self._random.random())
        self._count("suspended client", "", f"for {seconds:.3f} s")
        self._clients.suspend(seconds)

    # Network

    def partition(self) -> None:
        """Partition off one node, or two if there are more than three."""
        side = {self._victim()}
        if len(self._world.pool) > 3 and self._random.random() < 0.5:
            side.add(self._random.choice(self._world.pool))
        self._count("partition", "", f"around {sorted(side)}")
        self._world.network.separate(side)

    def one_way(self) -> None:
        """Create an asymmetric partition around one node."""
        victim = self._victim()
        self._count("one-way partition", victim)
        for other in self._world.pool:
            if other != victim:
                self._world.blocked.add((victim, other) if self._random.random() < 0.5 else (other, victim))

    def bridge(self) -> None:
        """Two halves that only one node connects."""
        middle = self._victim()
        self._count("bridge", middle)
        self._world.network.bridge(middle)

    def heal(self) -> None:
        """Heal all partitions."""
        self._world.network.heal()

    def bad_network(self) -> None:
        """Drop, duplicate, reorder and delay messages."""
        self._count("bad network")
        self._world.chance = Chance(
            drop=0.1 * self._random.random(),
            duplicate=0.1 * self._random.random(),
            reorder=0.3 * self._random.random(),
            late=0.02 * self._random.random(),
            delay_s=0.001 + 0.01 * self._random.random(),
        )

    def good_network(self) -> None:
        """Make the network reliable again."""
        self._world.chance = Chance()

    # Disks

    def slow_disks(self) -> None:
        """All disks change their speed."""
        self._world.disk_delay_s = self._random.choice([0.0005, 0.005, 0.02, 0.08])
        if self._world.disk_delay_s > _QUICK_DISK_S:
            self._count("slow disks", "", f"{self._world.disk_delay_s} s")

    def slow_disk(self) -> None:
        """One disk is slow, or hangs for longer than a leader may wait."""
        victim = self._victim()
        if self._random.random() < 0.4:
            self._count("hanging disk", victim)
            self._world.slow_disks[victim] = 1.2
            self._world.after(0.2, lambda: self._world.slow_disks.pop(victim, None))
        else:
            self._count("one slow disk", victim)
            self._world.slow_disks[victim] = self._random.choice([0.02, 0.1, 0.25])
            self._world.after(1.5 * self._random.random(), lambda: self._world.slow_disks.pop(victim, None))

    def slow_leader(self) -> None:
        """The leader's disk is slow for long enough that it transfers leadership."""
        if (leader := self._world.leader()) is not None:
            self._count("slow leader", leader.node_id)
            self._world.slow_disks[leader.node_id] = 0.08
            self._world.after(2.0, lambda: self._world.slow_disks.pop(leader.node_id, None))

    def stuck_disk(self) -> None:
        """Stall a disk for a long time while its node keeps sending messages."""
        if not self._world.stuck_disks and (victim := self._living_victim()):
            self._count("stuck disk", victim)
            self._world.stuck_disks.add(victim)
            self._world.after(5.0 + 20.0 * self._random.random(), lambda: self._world.free_disk(victim))

    def failed_sync(self) -> None:
        """The next sync of the log or of the state fails: the node stops, and is started on what was synced."""
        if victim := self._living_victim():
            journal_store, home = self._world.stores[victim]
            state = self._random.random() < 0.3
            self._count("failed sync", victim, "of the state" if state else "of the log")
            (home.store if state else journal_store).fail_next_sync = True

    # Leadership, keys, members

    def transfer(self) -> None:
        """Request a leadership transfer."""
        leader = self._world.leader()
        leadership = None if leader is None else leader.machine.leadership
        if leader is not None and leadership is not None and leadership.successors():
            target = self._random.choice(leadership.successors())
            self._count("leadership transfer", leader.node_id, f"to {target}")
            self._world.guard(leader, lambda: self._transfer(leader, target))
            if self._random.random() < 0.3:
                # The old leader does not learn of its successor, and still considers itself leader for a while.
                self._count("handover in the dark", leader.node_id)
                self._world.blocked |= {(other, leader.node_id) for other in self._world.pool}

    def _transfer(self, leader: Process, target: str) -> None:
        if leader.machine.leadership is not None:
            leader.machine.transfer(target)

    def seal(self) -> None:
        """An operator seals a node."""
        front = self._fronts.get(self._victim())
        if front is not None and front.process.alive and not front.keys.sealed:
            self._count("seal", front.process.node_id)
            self._world.guard(front.process, lambda: front.keys.seal("by an operator"))

    def change_members(self) -> None:
        """A member is added, as a voter or a learner, or removed."""
        leader = self._world.leader()
        if leader is not None:
            self._world.guard(leader, self._change_members)

    def _change_members(self) -> None:
        leader = self._world.leader()
        if leader is None:
            return
        current = leader.machine.log.configurations.current
        outside = [node_id for node_id in self._world.pool if current.member(node_id) is None]
        try:
            if outside and (len(current.members) <= 3 or self._random.random() < 0.5):
                joins = self._random.choice(outside)
                voter = self._random.random() < 0.8
                leader.machine.change_members(self._world.add_member(joins, voter=voter), lambda _: None)
                self._count("member added" if voter else "learner added", joins)
            elif len(current.voters) > 2:
                gone = self._random.choice(current.members).node_id
                leader.machine.change_members(lambda configuration: configuration.without(gone), lambda _: None)
                self._count("member removed", gone)
        except AlreadyExists:
            raise
        except HoldfastError:
            self._count("member change refused")

    def resize(self) -> None:
        """Take a step from one member towards three, or back. A removed member may be stopped or paused first."""
        leader = self._world.leader()
        if leader is None:
            return
        current = leader.machine.log.configurations.current
        if len(current.members) == 1:
            self._is_growing = True
        elif len(current.voters) >= 3 or len(current.members) == len(self._world.pool):
            self._is_growing = False
        if self._is_growing:
            joins = self._random.choice([node_id for node_id in self._world.pool if current.member(node_id) is None])
            self._world.guard(leader, lambda: self._grow(leader, joins))
        else:
            gone = self._random.choice(current.members).node_id
            if gone != leader.node_id and gone in self._world.processes:
                self._random.choice([self._stop_for_removal, self._pause_for_removal, lambda _node_id: None])(gone)
            self._world.guard(leader, lambda: self._shrink(leader, gone))

    def _stop_for_removal(self, node_id: str) -> None:
        self._count("stopped for its removal", node_id)
        self._world.crash(node_id)
        self._world.after(self._random.random(), lambda: self._start(node_id))

    def _pause_for_removal(self, node_id: str) -> None:
        self._count("paused for its removal", node_id)
        self._world.pause(node_id, 2.0 * self._random.random())

    def _grow(self, leader: Process, node_id: str) -> None:
        current = leader.machine.log.configurations.current
        if current.member(node_id) is None and self._try_change(leader, self._world.add_member(node_id)):
            self._count("growth of a single node" if len(current.members) == 1 else "member added", node_id)

    def _shrink(self, leader: Process, node_id: str) -> None:
        remaining = leader.machine.log.configurations.current.without(node_id)
        if remaining.voters and self._try_change(leader, lambda _configuration: remaining):
            self._count("shrinking to a single node" if len(remaining.members) == 1 else "member removed", node_id)

    def _try_change(self, leader: Process, change: Callable[[Configuration], Configuration]) -> bool:
        try:
            leader.machine.change_members(change, lambda _: None)
        except Fatal:
            raise
        except HoldfastError:
            self._count("member change refused")
            return False
        return True

    def restore(self) -> None:
        """An operator restores a snapshot file, which some members do not have yet."""
        leader = self._world.leader()
        if leader is None:
            return
        number = len(self.restores)
        records = [
            (key, b"restored-%d" % number) for keys in REGISTERS.values() if self._random.random() < 0.7 for key in keys
        ]
        sha256 = hashlib.sha256(b"%d" % number).digest()
        self._world.contents[sha256] = sorted(records)
        restore = Restore(sha256, dict(records), self._world.now_s)
        self.restores.append(restore)
        for node_id in sorted(self._world.processes):
            process = self._world.processes[node_id]
            if process is not leader and self._random.random() < 0.5:
                self._world.guard(process, lambda process=process: self._world.provide(process, sha256))  # type: ignore[misc]
        self._world.guard(leader, lambda: self._restore(leader, restore))

    def _restore(self, leader: Process, restore: Restore) -> None:
        self._world.provide(leader, restore.sha256)
        if not leader.machine.restores.has(restore.sha256):
            return

        def done(result: int | HoldfastError) -> None:
            if not isinstance(result, HoldfastError):
                restore.returned_s = self._world.now_s

        try:
            leader.machine.restore(Restoration(restore.sha256, replace_keys=self._random.random() < 0.5), done)
            self._count("restore", leader.node_id)
        except Fatal:
            raise
        except HoldfastError:
            self._count("restore refused")


@dataclass
class Restore:
    """A requested restore, and the time at which it was acknowledged."""

    sha256: bytes
    records: dict[bytes, bytes]
    called_s: float
    returned_s: float = math.inf


Fault = Callable[[Faults], None]

_FAULTS: dict[Fault, int] = {
    Faults.crash: 2,
    Faults.crash_all: 1,
    Faults.start: 5,
    Faults.absence: 2,
    Faults.quick_restart: 2,
    Faults.copied_machines: 1,
    Faults.pause: 2,
    Faults.cut_off_while_stopped: 1,
    Faults.clock: 1,
    Faults.suspend_client: 2,
    Faults.partition: 2,
    Faults.one_way: 1,
    Faults.bridge: 1,
    Faults.heal: 6,
    Faults.bad_network: 1,
    Faults.good_network: 2,
    Faults.slow_disks: 1,
    Faults.slow_disk: 1,
    Faults.slow_leader: 3,
    Faults.failed_sync: 1,
    Faults.transfer: 2,
    Faults.seal: 1,
    Faults.restore: 1,
}
_MEMBER_FAULTS: dict[Fault, int] = {Faults.change_members: 5}
_RESIZING_FAULTS: dict[Fault, int] = {Faults.change_members: 1, Faults.resize: 30, Faults.copied_machines: 0}
"""A clone of a single voter is a second cluster, which the checks do not expect."""
_LASTING_FAULTS: dict[Fault, int] = {Faults.stuck_disk: 3}
_ALWAYS = (
    Faults.stuck_disk,
    Faults.start,
    Faults.heal,
    Faults.good_network,
    Faults.slow_disks,
    Faults.change_members,
    Faults.resize,
)
"""Without these, a cluster never recovers."""
