"""A simulated node's front end: its keys, the product's quorum guard, and a request path like that of `core`.

The keys are only a flag. The simulation tests when the node seals and which responses it returns meanwhile.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from support.virtual.raft_world import Process, Queue, World
from support.virtual.sim.checks import PACE, Violation

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.consensus import ConsensusStatus, Contact, Outcome, Outdated
from holdfast.cluster.raft.status import status_of
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.quorum_guard import QuorumGuard
from holdfast.core.pipeline import idempotency
from holdfast.core.request import RequestId
from holdfast.core.scheduling.suspension import SuspensionDetector
from holdfast.proto.errors import Fatal, HoldfastError, NoLeader, NotLeader, Sealed
from holdfast.server.process.disk import DiskRoom
from holdfast.storage.batch import Batch

GRACE_S = 0.8
"""How long contact with a quorum may be lost, by the node's own clock."""

_SLACK_S = 0.1

LOOK_S = 0.06
"""The interval of pause detection. It is below the pause threshold at the simulation's request pace."""

READ_S = 1.0
WRITE_S = 0.6
"""How long a read and a write may take."""

Found = dict[bytes, tuple[int, bytes] | None]
"""By key, the revision and the value of a record."""

OnFound = Callable[[Found | HoldfastError, int], None]
"""Receives the records and the node's applied index."""

OnWritten = Callable[[Outcome | HoldfastError], None]
"""Receives the outcome."""


@dataclass(frozen=True)
class _Changed:
    sealed: bool


class Keys:
    """A node's keys as the guard sees them: sealed or unsealed."""

    def __init__(self, on_change: Callable[[bool, str], None]) -> None:
        self._told = on_change
        self._listeners: list[Callable[[_Changed], None]] = []
        self.sealed = True

    def on_change(self, callback: Callable[[_Changed], None]) -> Callable[[], None]:
        """See SealManager."""
        self._listeners.append(callback)
        return lambda: self._listeners.remove(callback)

    def seal(self, reason: str) -> None:
        """See SealManager."""
        self._turn(sealed=True, reason=reason)

    def open(self) -> None:
        """Unseal the node."""
        self._turn(sealed=False, reason="")

    def _turn(self, *, sealed: bool, reason: str) -> None:
        if self.sealed is not sealed:
            self.sealed = sealed
            self._told(sealed, reason)
            for listener in list(self._listeners):
                listener(_Changed(sealed))


class _Timer:
    def __init__(self) -> None:
        self.cancelled = False

    def cancel(self) -> None:
        self.cancelled = True


class Front:
    """One process's front. Its methods are steps of the process: call them inside `World.guard`."""

    def __init__(self, world: World, process: Process, *, grace_s: float = GRACE_S) -> None:
        self._world = world
        self._grace_s = grace_s
        self.process = process
        self.keys = Keys(self._turned)
        self.room = DiskRoom()
        process.machine.set_eligible(eligible=False)
        self.guard = QuorumGuard(
            self.keys,  # type: ignore[arg-type]
            self,  # type: ignore[arg-type]
            enabled=True,
            grace_s=grace_s,
            runtime=Runtime(monotonic=process.clock),
            on_sealed=lambda: None,
            call_later=self._call_later,
        )
        self.guard.start()
        self._suspension = SuspensionDetector(lambda: PACE * process.clock())
        self._polled_s = process.clock()
        self._committed_in_pause = 0
        """The cluster's commit index at the end of the last long pause through which this node kept its keys."""
        self._poll()

    def _poll(self) -> None:
        self._suspension.poll()
        self._note_pause()
        self._call_later(LOOK_S, self._poll)

    def _note_pause(self) -> None:
        gap_s = self.process.clock() - self._polled_s
        self._polled_s += gap_s
        is_alone = self.process.machine.log.configurations.voters == (self.process.node_id,)
        if gap_s > self._grace_s + 2 * LOOK_S and not self.keys.sealed and not is_alone:
            self._committed_in_pause = self._world.checks.commit

    # The guard's dependencies

    def contact(self) -> Contact:
        """See Consensus. The reported quorum contact is checked against the oracle."""
        contact = self.process.machine.contact()
        world = self._world
        age_s = contact.majority_age_s / (1.0 - world.clock_spread)
        bound_s = world.checks.quorum_bound_s(self.process, world.now_s)
        if world.now_s - age_s > bound_s + self._patience_s:
            raise Violation(
                f"{self.process.node_id} claims contact with a quorum {age_s:.3f} s ago; "
                f"it can know of none since {world.now_s - bound_s:.3f} s"
            )
        return contact

    def status(self) -> ConsensusStatus:
        """See Consensus."""
        machine = self.process.machine
        return status_of(machine, machine._clock())

    def confirm_contact(self) -> None:
        """See Consensus."""
        self.process.machine.confirm_contact()

    def doubt_members(self) -> None:
        """See Consensus."""
        self.process.machine.doubt_members()

    def is_outdated(self) -> bool:
        """See Consensus."""
        return self.process.machine.outdated.state is not Outdated.NO

    def set_abandoned(self, *, is_abandoned: bool) -> None:
        """See Consensus."""
        self.process.machine.set_abandoned(is_abandoned=is_abandoned)

    @property
    def _patience_s(self) -> float:
        """The time that a pause below the quorum timeout can hide from a follower (DESIGN.md, "Pauses")."""
        return self._world.timing.quorum_timeout_s / (1.0 - self._world.clock_spread) + _SLACK_S

    def _call_later(self, delay_s: float, callback: Callable[[], None]) -> _Timer:
        timer = _Timer()
        self._world.after(
            delay_s / self.process.clock.rate,
            lambda: self._world.guard(self.process, lambda: None if timer.cancelled else callback(), Queue.TIMERS),
        )
        return timer

    def _turned(self, sealed: bool, reason: str) -> None:
        self.process.machine.set_eligible(eligible=not sealed)
        self._polled_s = self.process.clock()
        self._committed_in_pause = 0
        if not sealed:
            what = "unsealed"
        elif "was paused" in reason:
            what = "sealed: stood still"
        else:
            what = "sealed: quorum lost" if "quorum" in reason else "sealed by an operator"
        self._world.trace.count(what, self.process.node_id)

    # Requests

    def unseal(self) -> None:
        """Unseal a node that has quorum contact.

        A node that is unsealed without it may serve stale reads until its first contact; see QuorumWatch.
        """
        self.guard.check()
        watch = self.guard._watch
        recent = self.process.machine.quorum_contact_age_s() <= self._grace_s / 2
        if self.keys.sealed and watch is not None and watch.armed and recent:
            self.keys.open()

    def accept(self, age_ms: int) -> int:
        """Return a write's effective age from its reported age. Raises Sealed, FailedPrecondition, Unavailable."""
        self._gate()
        request_id = RequestId(client=bytes(idempotency.CLIENT_BYTES), sequence=0, age_ms=age_ms)
        idempotency.check(request_id)
        return idempotency.aged(request_id, self._suspension.waited_s()).age_ms

    def leader(self) -> str:
        """Return the leader that this node knows. Raises Sealed, NoLeader."""
        self._gate()
        if not self.process.machine.leader_id:
            raise NoLeader("no leader is known")
        return self.process.machine.leader_id

    def write(self, batch: Batch, age_ms: int, on_done: OnWritten) -> None:
        """Propose, as core does.

        age_ms: the request's age as the client reports it, scaled by `PACE`. Raises Sealed, NotLeader, Overloaded,
        FailedPrecondition, NoSpace.
        """
        age_ms = self.accept(age_ms)
        if batch.puts:
            self.room.check(self.process.machine.log.configurations.voters)
        left_s = (idempotency.PROPOSE_AGE_MS_MAX - age_ms) / 1000 / PACE
        machine = self.process.machine
        proposal = machine.propose(admit(batch), on_done, may_wait=machine.proposals.added % 4 != 0)
        self._call_later(min(WRITE_S, left_s), proposal.abandon)

    def evaluate(self, keys: Sequence[bytes]) -> Found:
        """Read this leader's local state to evaluate a write. Raises Sealed, NotLeader."""
        self._gate()
        if not self.process.machine.ready:
            raise NotLeader("not the leader, or not ready")
        return self._found(keys)

    def read(self, keys: Sequence[bytes], on_found: OnFound) -> None:
        """A linearizable read. Raises Sealed, Overloaded."""
        self._gate()
        if self.process.machine.current():
            self._world.checks.reads_under_lease(self.process)
            self._answer(keys, on_found)
            return

        def reached(result: int | HoldfastError) -> None:
            if isinstance(result, HoldfastError):
                on_found(result, 0)
            else:
                self._answer(keys, on_found)

        barrier = self.process.machine.read(reached)
        self._call_later(READ_S, lambda: barrier.resolve(NoLeader("the time is up")))

    def read_stale(self, keys: Sequence[bytes], on_found: OnFound) -> None:
        """Read the local state. Raises Sealed."""
        self._answer(keys, on_found)

    def _gate(self) -> None:
        self.guard.check()
        if self.keys.sealed:
            self._world.trace.count("refused by a sealed node", self.process.node_id)
            raise Sealed("this node holds no keys")
        self.guard.check_leader()

    def _answer(self, keys: Sequence[bytes], on_found: OnFound) -> None:
        """Evaluate a read, wait for its audit entry, and respond unless the node has sealed meanwhile, as core does."""
        try:
            self._gate()
        except (Sealed, NoLeader) as error:
            on_found(error, 0)
            return
        found, applied = self._found(keys), self.process.machine.machine.applied.index
        self._note_pause()
        if applied < self._committed_in_pause:
            raise Violation(
                f"{self.process.node_id} reads at {applied} after a pause in which {self._committed_in_pause} was"
                " committed"
            )
        if self._committed_in_pause:
            self._world.trace.count("read after a long pause", self.process.node_id)
        if self._world.random.random() < 0.1:
            self._world.trace.count("slow audit", self.process.node_id)
            self._call_later(1.2 * self._world.random.random(), lambda: self._give(found, applied, on_found))
        else:
            self._give(found, applied, on_found)

    def _still_open(self) -> bool:
        """Whether a response that was evaluated earlier may still be sent."""
        try:
            self._gate()
        except Sealed, NoLeader:
            return False
        return True

    def _give(self, found: Found, applied: int, on_found: OnFound) -> None:
        world = self._world
        if not self._still_open():
            world.trace.count("sealed before the answer left", self.process.node_id)
            on_found(Sealed("this node was sealed meanwhile"), 0)
            return
        if self.keys.sealed:
            raise Violation(f"{self.process.node_id} gives a secret after it was sealed")
        alone_s = world.now_s - world.checks.quorum_bound_s(self.process, world.now_s)
        if alone_s > self._grace_s / (1.0 - world.clock_spread) + self._patience_s:
            raise Violation(
                f"{self.process.node_id} answers a read {alone_s:.3f} s after it can last have had a quorum"
            )
        on_found(found, applied)

    def _found(self, keys: Sequence[bytes]) -> Found:
        found: Found = {}
        for key in keys:
            record = self.process.machine.machine.get(key)
            found[key] = None if record is None else (record.revision, record.value)
        return found


def unless_fatal(step: Callable[[], None], otherwise: Callable[[HoldfastError], None]) -> None:
    """Run a step. Pass request errors to the client, and raise fatal errors."""
    try:
        step()
    except Fatal:
        raise
    except HoldfastError as error:
        otherwise(error)
