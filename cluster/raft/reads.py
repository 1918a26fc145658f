"""ReadIndex (Raft thesis 6.4): linearizable reads without a log entry, many per heartbeat round.

`ReadRounds` is the leader's side. It responds to a request (a *question*) with the current commit index once a quorum
has acknowledged a round that started after the request, which proves that no other leader existed in between.
`Barriers` is the reader's side. Reads wait for the leader's response, and then until that index is applied locally.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from holdfast.proto.errors import HoldfastError, Overloaded

OnIndex = Callable[[int | None], None]
"""Called with the index to wait for, or with None if this node lost leadership."""


Key = tuple[str, int]
"""Identifies a ReadIndex request: the requesting node and its request id."""

QUESTIONS_MAX = 8192
"""Maximum number of requests waiting on a leader. Further requests receive None and are retried."""


class ReadRounds:
    """The ReadIndex requests that a leader received in one term. A duplicate of a waiting request is ignored."""

    def __init__(self) -> None:
        self._open: dict[Key, OnIndex] = {}
        self._rounds: deque[tuple[int, int, dict[Key, OnIndex]]] = deque()
        self._waiting: set[Key] = set()

    @property
    def has_open(self) -> bool:
        """Whether any ReadIndex request is waiting for a heartbeat round to start."""
        return bool(self._open)

    @property
    def waits(self) -> bool:
        """Whether any ReadIndex request is waiting for the leader's response."""
        return bool(self._waiting)

    def ask(self, key: Key, on_index: OnIndex) -> None:
        """Queue a ReadIndex request for the next heartbeat round."""
        if key in self._waiting:
            return
        if len(self._waiting) >= QUESTIONS_MAX:
            on_index(None)
            return
        self._waiting.add(key)
        self._open[key] = on_index

    def begin(self, round_number: int, commit: int) -> None:
        """Assign the queued ReadIndex requests to the heartbeat that is being sent, numbered `round_number`.

        `commit` must be the current commit index and must cover an entry of the leader's term.
        """
        if self._open:
            self._rounds.append((round_number, commit, self._open))
            self._open = {}

    def echoed(self, round_number: int) -> None:
        """Respond to the ReadIndex requests that waited for heartbeats up to `round_number`, now acknowledged by a
        quorum.
        """
        while self._rounds and self._rounds[0][0] <= round_number:
            _, index, questions = self._rounds.popleft()
            self._waiting.difference_update(questions)
            for on_index in questions.values():
                on_index(index)

    def abandon(self) -> None:
        """Respond to all requests with None, because leadership was lost."""
        questions = [*(on_index for _, _, asked in self._rounds for on_index in asked.values()), *self._open.values()]
        self._rounds.clear()
        self._open = {}
        self._waiting.clear()
        for on_index in questions:
            on_index(None)


OnBarrier = Callable[[int | HoldfastError], None]
"""A callback for a waiting linearizable read. Called once, with the applied index or the error."""


class Barrier:
    """One linearizable read that waits for the local state to be current. It leaves its queue once it is resolved."""

    __slots__ = ("_on_done", "done", "group")

    def __init__(self, on_done: OnBarrier, group: Group) -> None:
        self._on_done = on_done
        self.done = False
        self.group = group
        group[self] = None

    def resolve(self, result: int | HoldfastError) -> None:
        """Deliver the applied index or an error to the waiting read. Only the first call counts."""
        if not self.done:
            self.done = True
            del self.group[self]
            self._on_done(result)


Group = dict[Barrier, None]
"""Reads that wait for the same event, in arrival order."""


@dataclass
class _Question:
    sent_s: float
    leader_id: str
    barriers: Group


class Barriers:
    """This node's waiting reads.

    first_question: the first request id. It is random, so that a late response to a previous process matches no
        request.
    """

    def __init__(self, *, count_max: int, first_question: int) -> None:
        self._count_max = count_max
        self.count = 0
        """The number of waiting reads."""
        self._next_question = first_question
        self._open: Group = {}
        self._asked: dict[int, _Question] = {}
        self._confirmed: deque[tuple[int, Group]] = deque()

    @property
    def has_open(self) -> bool:
        """Whether any read is waiting for a ReadIndex request to be sent to the leader."""
        return bool(self._open)

    @property
    def held(self) -> int:
        """The number of waiting reads in the ReadIndex queues."""
        asked = sum(len(question.barriers) for question in self._asked.values())
        return len(self._open) + asked + sum(len(group) for _, group in self._confirmed)

    def add(self, on_done: OnBarrier) -> Barrier:
        """Queue a read. Raises Overloaded."""
        if self.count >= self._count_max:
            raise Overloaded("too many reads are waiting; back off and try again")
        self.count += 1

        def done(result: int | HoldfastError) -> None:
            self.count -= 1
            on_done(result)

        return Barrier(done, self._open)

    def new_question(self) -> int:
        """Return a new, unique id for a ReadIndex request."""
        self._next_question += 1
        return self._next_question

    def ask(self, leader_id: str, now_s: float) -> int | None:
        """Group the queued reads into one ReadIndex request to `leader_id`. Return its id, or None if no read is
        queued.
        """
        if not self._open:
            return None
        number = self.new_question()
        self._asked[number] = _Question(now_s, leader_id, self._open)
        self._open = {}
        return number

    def record_response(self, question: int, index: int | None) -> None:
        """Record the leader's response to a ReadIndex request: the index to wait for, or None to requeue the reads."""
        asked = self._asked.pop(question, None)
        if asked is None:
            return
        if index is None:
            for barrier in asked.barriers:
                barrier.group = self._open
            self._open.update(asked.barriers)
        else:
            self._confirmed.append((index, asked.barriers))

    def unanswered(self, leader_id: str, *, now_s: float, patience_s: float) -> list[int]:
        """Return the ids of the requests to resend to `leader_id`: those sent more than `patience_s` ago.

        A request keeps its id, because a late response to the first attempt is equally valid: it describes a time after
        the reads started. Requests to another node are requeued, and requests without waiters are dropped.
        """
        again: list[int] = []
        for number, asked in list(self._asked.items()):
            if not asked.barriers:
                del self._asked[number]
            elif asked.leader_id != leader_id:
                self.record_response(number, None)
            elif now_s - asked.sent_s > patience_s:
                asked.sent_s = now_s
                again.append(number)
        return again

    def confirmed(self, index: int, on_done: OnBarrier) -> Barrier:
        """Add a linearizable read that needs no ReadIndex request and only waits until `index` is applied.

        Raises Overloaded.
        """
        barrier = self.add(on_done)
        del barrier.group[barrier]
        barrier.group = {barrier: None}
        self._confirmed.append((index, barrier.group))
        return barrier

    def applied(self, index: int) -> None:
        """Release the reads that wait for `index` or less."""
        if not self._confirmed:
            return
        waiting = self._confirmed
        self._confirmed = deque()
        for needed, group in waiting:
            if needed > index:
                if group:
                    self._confirmed.append((needed, group))
                continue
            for barrier in list(group):
                barrier.resolve(index)

    def fail(self, error: Callable[[], HoldfastError]) -> None:
        """Fail every read that is waiting for a ReadIndex response or for an index to be applied."""
        barriers = [*self._open, *(barrier for asked in self._asked.values() for barrier in asked.barriers)]
        barriers += [barrier for _, group in self._confirmed for barrier in group]
        self._asked.clear()
        self._confirmed.clear()
        for barrier in barriers:
            barrier.resolve(error())
