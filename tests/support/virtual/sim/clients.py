"""Simulated clients that write, update and read registers, and record the responses.

The product's client (`client/retry.py`) decides on retries under the same request ID. `history` checks the result.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field

from support.models.linearizability import Kind, Operation
from support.virtual.raft_world import Queue, World
from support.virtual.sim.checks import PACE, Violation
from support.virtual.sim.front import Found, Front, unless_fatal
from support.virtual.sim.machines import ClientMachine

from holdfast.client.retry import Effect, RetryPolicy, RetrySession
from holdfast.client.transport.grpc_errors import Failure
from holdfast.cluster.raft.consensus import Applied, Conflicted, Duplicate, Outcome, Role
from holdfast.proto.errors import FailedPrecondition, HoldfastError, OutcomeUnknown, Unavailable
from holdfast.storage.batch import Batch, Precondition, Put, RequestRecord

REGISTERS = {b"k0": (b"k0",), b"k1": (b"k1",), b"both": (b"both-0", b"both-1")}
"""By register, the keys that hold it. One with two keys is written in one batch, and must never be seen torn."""

KEYS = tuple(key for keys in REGISTERS.values() for key in keys)
RETRIES = RetryPolicy(max_retries=3, base_delay_s=0.1 * PACE, delay_s_max=0.5 * PACE, attempt_timeout_s=0.7 * PACE)
MACHINES = 4


@dataclass
class Attempt:
    """One evaluation of a write: the value that it read, and the value that it would store."""

    seen: bytes | None
    stored: bytes | None


@dataclass
class Write:
    """A client's write.

    session: the retry state of the product's client.
    attempts: by stored value, which is unique (a deletion stores None).
    acknowledged: the single outcome that was returned to the client.
    """

    request: bytes
    register: bytes
    kind: Kind
    called_s: float
    machine: ClientMachine
    session: RetrySession
    returned_s: float = math.inf
    attempts: list[Attempt] = field(default_factory=list)
    sendings: int = 0
    acknowledged: Applied | Duplicate | None = None
    given_up: bool = False


class Clients:
    """All clients of a simulation.

    fronts: the front ends of the running processes.
    told: the highest index in any response, which is a lower bound for later reads.
    """

    def __init__(self, world: World, fronts: dict[str, Front]) -> None:
        self._world = world
        self._random = world.random
        self._fronts = fronts
        self.active = False
        self.machines = [ClientMachine(world) for _ in range(MACHINES)]
        self.writes: list[Write] = []
        self.seen: dict[bytes, list[Operation]] = {register: [] for register in REGISTERS}
        self.reads = 0
        self.told = 0

    def begin(self) -> None:
        """Send requests until `active` is cleared."""
        self.active = True
        self._next()

    def _next(self) -> None:
        if self.active:
            draw = self._random.random()
            if draw < 0.4:
                self.read()
            elif draw < 0.5:
                self._read_stale()
            else:
                self.write()
            self._world.after(self._random.expovariate(1 / 0.016), self._next)

    def _at(self, node_id: str, step: Callable[[Front], None], otherwise: Callable[[HoldfastError], None]) -> bool:
        """Send a request to a node. Return False if it is down."""
        front = self._fronts.get(node_id)
        if front is None or not front.process.alive:
            return False
        self._world.guard(front.process, lambda: unless_fatal(lambda: step(front), otherwise), Queue.CLIENTS)
        return True

    # Writes

    def suspend(self, seconds: float) -> None:
        """Suspend a client's machine just after it has sent a request."""
        machine = self._random.choice(self.machines)
        for _ in range(3):
            self.write(machine=machine)
        self._world.after(0.002, lambda: machine.suspend(seconds))

    def write(
        self,
        register: bytes | None = None,
        *,
        kind: Kind | None = None,
        machine: ClientMachine | None = None,
        first: str = "",
    ) -> Write:
        """A new write. first: the node to which it is sent first."""
        chosen = kind or (Kind.UPDATE if self._random.random() < 0.4 else Kind.WRITE)
        where = register or self._random.choice(list(REGISTERS))
        machine = machine or self._random.choice(self.machines)
        session = RetrySession(
            RETRIES,
            sorted(self._random.sample(self._world.pool, len(self._world.pool)), key=lambda name: name != first),
            Effect.WRITE,
            now=machine.clock(),
            timeout_s=PACE * self._random.choice((1.5, 4.0)),
            uniform=self._random.uniform,
        )
        write = Write(b"request-%d" % len(self.writes), where, chosen, self._world.now_s, machine, session)
        self.writes.append(write)
        machine.awake(lambda: self._send(write))
        return write

    def _send(self, write: Write) -> None:
        """Send the next attempt, as the product's client would."""
        if write.acknowledged is not None:
            return
        try:
            slot = write.session.slot(write.machine.clock())
        except HoldfastError:
            self._give_up(write)
            return
        write.sendings += 1
        number = write.sendings
        if number > 1:
            self._world.trace.count("write sent again")

        def failed(error: HoldfastError) -> None:
            write.machine.hear(lambda: self._failed(write, number, Failure(error, isinstance(error, OutcomeUnknown))))

        def no_answer() -> None:
            error = Unavailable("no answer in time")
            self._failed(write, number, Failure(error, may_have_applied=True, timed_out=True))

        if self._at(slot.address, lambda front: self._enter(front, write, number, slot.age_ms, failed), failed):
            write.machine.after(slot.timeout_s / PACE, no_answer)
        else:
            failed(Unavailable("nobody listens"))

    def _enter(
        self, front: Front, write: Write, number: int, age_ms: int, failed: Callable[[HoldfastError], None]
    ) -> None:
        """Receive a write at the node that the client chose, and forward it to the leader."""
        age_ms = front.accept(age_ms)
        leader_id = front.leader()
        if leader_id == front.process.node_id:
            self._evaluate(front, write, number, age_ms, failed)
        else:
            self._at(leader_id, lambda leader: self._evaluate(leader, write, number, age_ms, failed), failed)

    def _evaluate(
        self, front: Front, write: Write, number: int, age_ms: int, failed: Callable[[HoldfastError], None]
    ) -> None:
        keys = REGISTERS[write.register]
        preconditions: tuple[Precondition, ...] = ()
        seen = None
        if write.kind is Kind.UPDATE:
            found = front.evaluate(keys)
            seen = self._whole(found, write.register)
            preconditions = tuple(Precondition(key, at[0] if (at := found[key]) else 0) for key in keys)
            stored = b"%s/%d" % (write.request, number)
        elif self._random.random() < 0.1:
            stored = None
        else:
            stored = b"%s/%d" % (write.request, number)
        write.attempts.append(Attempt(seen, stored))
        batch = Batch(
            puts=() if stored is None else tuple(Put(key, stored) for key in keys),
            deletes=keys if stored is None else (),
            preconditions=preconditions,
            request=RequestRecord(write.request, b"response to " + write.request),
        )

        def done(result: Outcome | HoldfastError) -> None:
            if isinstance(result, HoldfastError):
                failed(result)
            else:
                write.machine.hear(lambda: self._written(write, number, result, failed))

        front.write(batch, age_ms, done)

    def _written(self, write: Write, number: int, result: Outcome, failed: Callable[[HoldfastError], None]) -> None:
        if not isinstance(result, Conflicted):
            self._acknowledged(write, result)
            return
        if write.kind is not Kind.UPDATE:
            raise Violation("a conflict without a precondition")
        if write.acknowledged is None:
            self._world.trace.count("write conflicted")
        failed(Unavailable("the write was evaluated too often"))

    def _acknowledged(self, write: Write, result: Applied | Duplicate) -> None:
        if isinstance(result, Duplicate):
            self._world.trace.count("answered as a duplicate")
            if result.response != b"response to " + write.request:
                raise Violation(f"{write.request!r} was answered with {result.response!r}")
        elif (
            isinstance(write.acknowledged, Applied)
            and write.acknowledged != result
            and not self._world.checks.restored_between(write.acknowledged.revision, result.revision)
        ):
            raise Violation(f"{write.request!r} took effect twice: {write.acknowledged} and {result}")
        if write.acknowledged is not None:
            return
        self._world.trace.count("write acknowledged", "", write.request.decode())
        write.acknowledged, write.returned_s = result, self._world.now_s
        if isinstance(result, Applied):
            self.told = max(self.told, result.revision)
        if self.active and self._random.random() < 0.1:
            late_s = 0.3 if self._random.random() < 0.7 else 6.0
            self._world.after(late_s * self._random.random(), lambda: self._send_once_more(write))

    def _send_once_more(self, write: Write) -> None:
        """Resend an applied write with its true age, like a client that ignores the retry window."""
        self._world.trace.count("acknowledged write sent again")
        age_ms = round(PACE * (self._world.now_s - write.called_s) * 1000)

        def failed(error: HoldfastError) -> None:
            if isinstance(error, FailedPrecondition):
                self._world.trace.count("late retry refused")

        write.sendings += 1
        number = write.sendings
        self._at(self._leader(), lambda front: self._evaluate(front, write, number, age_ms, failed), failed)

    def _leader(self) -> str:
        """Return a node that considers itself leader."""
        leaders = [p.node_id for p in self._world.processes.values() if p.machine.role is Role.LEADER]
        return self._random.choice(leaders or self._world.pool)

    def _failed(self, write: Write, number: int, failure: Failure) -> None:
        if write.sendings != number or write.acknowledged is not None or write.given_up:
            return
        if failure.may_have_applied:
            self._world.trace.count("outcome unknown")
        try:
            delay_s = write.session.failed(write.machine.clock(), failure)
        except HoldfastError:
            self._give_up(write)
            return
        write.machine.after(delay_s / PACE, lambda: self._send(write))

    def _give_up(self, write: Write) -> None:
        self._world.trace.count("client gave up")
        write.given_up = True

    # Reads

    def read(self, node_id: str | None = None, register: bytes | None = None) -> list[Operation]:
        """Start a linearizable read at any node. The result is appended to the list on completion."""
        answer: list[Operation] = []
        where = register or self._random.choice(list(REGISTERS))
        called_s, floor = self._world.now_s, self.told
        chosen = node_id or self._random.choice(self._world.pool)
        machine = self._random.choice(self.machines)
        machine.awake(lambda: machine.use(where))

        def found(result: Found | HoldfastError, applied: int) -> None:
            if isinstance(result, HoldfastError):
                return
            machine.keep(where, called_s)
            if applied < floor:
                raise Violation(f"stale read at {chosen}: index {applied}, but {floor} was known")
            self.told = max(self.told, applied)
            seen = self._whole(result, where)
            self._world.trace.count("read answered", chosen, f"{where.decode()} = {seen!r}")
            self.reads += 1
            answer.append(Operation(Kind.READ, called_s, self._world.now_s, seen=seen))
            self.seen[where].extend(answer)

        self._at(chosen, lambda front: front.read(REGISTERS[where], found), lambda _error: None)
        return answer

    def _read_stale(self) -> None:
        where = self._random.choice(list(REGISTERS))
        chosen = self._random.choice(self._world.pool)

        def found(result: Found | HoldfastError, _applied: int) -> None:
            if not isinstance(result, HoldfastError):
                self._whole(result, where)
                self._world.trace.count("stale read answered", chosen)

        self._at(chosen, lambda front: front.read_stale(REGISTERS[where], found), lambda _error: None)

    @staticmethod
    def _whole(found: Found, register: bytes) -> bytes | None:
        """Return a register's value, and check law 3: a batch is visible atomically."""
        records = [found[key] for key in REGISTERS[register]]
        if any(record != records[0] for record in records):
            raise Violation(f"{register!r} was seen torn: {records}")
        return None if records[0] is None else records[0][1]
