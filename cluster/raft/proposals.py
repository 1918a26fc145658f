"""Pending proposals: a bounded queue, group commit and the waiters.

A proposal is *queued* (no effect yet), then *appended* (it may take effect), then *resolved* exactly once.

Preconditions that a batch may omit. `Consensus.stable_position` guarantees to the leader's own node that certain
records will be unchanged when a batch that is proposed immediately is applied. Once the term's no-op is applied, the
leader's state holds everything that earlier leaders left, so only batches that this leader has queued or appended, and
not yet applied, can precede the new batch. It is therefore enough that none of those writes the records. The log order
is the same on every node, whichever leader commits it. A batch counts until it is applied, even if its proposer has
received OutcomeUnknown. A restore replaces the state only after all appended entries, and batches that are still queued
then are rejected.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence

from holdfast.cluster.raft.consensus import Outcome
from holdfast.proto.errors import HoldfastError, NotLeader, OutcomeUnknown, Overloaded

OnDone = Callable[[Outcome | HoldfastError], None]
"""A callback that receives a proposal's outcome, exactly once."""

GATHERED_MAX = 8
"""This many proposals wait for no others, because each one's share of an entry's cost is already small."""

OVERLAP_MIN = 0.25
"""Proposals are gathered only while more than this share of the recent ones found another one pending."""

_OVERLAP_WEIGHT = 1 / 8


class Proposal:
    """An encoded batch and its waiter. `writes` lists the keys it writes; `taken` is set when it leaves the queue."""

    __slots__ = ("_on_done", "abandoned", "encoded", "taken", "writes")

    def __init__(self, encoded: bytes, on_done: OnDone, writes: Sequence[bytes] = ()) -> None:
        self.encoded = encoded
        self.writes = writes
        self.abandoned = False
        self.taken = False
        self._on_done: OnDone | None = on_done

    def resolve(self, result: Outcome | HoldfastError) -> None:
        """Deliver the proposal's outcome to the caller that waits for it. Only the first call counts."""
        on_done, self._on_done = self._on_done, None
        if on_done is not None:
            on_done(result)

    def abandon(self) -> None:
        """Fail the waiter on timeout. A proposal that is still queued is never appended, and the error says so."""
        self.abandoned = True
        if self.taken:
            self.resolve(OutcomeUnknown("the write was not confirmed in time; retry it with the same request id"))
        else:
            self.resolve(Overloaded("the write timed out in the queue; nothing was changed; back off and try again"))


def not_leader(leader_id: str) -> NotLeader:
    """Return the error for a proposal that was not appended."""
    return NotLeader(
        "this node is not the leader; nothing was changed; send the request to the leader",
        details={"leader_id": leader_id} if leader_id else {},
    )


def outcome_unknown() -> OutcomeUnknown:
    """Return the error for a proposal whose outcome this node cannot know."""
    return OutcomeUnknown(
        "leadership was lost while the write was being replicated; it may or may not take effect; "
        "retry it with the same request id"
    )


class Proposals:
    """The leader's proposals, from the queue to their outcomes."""

    def __init__(
        self, *, queue_count: int, queue_bytes: int, group_count: int, group_bytes: int, groups_in_flight: int
    ) -> None:
        self._queue_count, self._queue_bytes_max = queue_count, queue_bytes
        self._groups_in_flight = groups_in_flight
        self._group_count, self._group_bytes = group_count, group_bytes
        self._queue: deque[Proposal] = deque()
        self._queue_bytes = 0
        self._appended: dict[int, tuple[int, Sequence[Proposal]]] = {}
        self._appended_bytes: dict[int, int] = {}
        self.uncommitted_bytes = 0
        self._being_written: Counter[bytes] = Counter()
        self.added = 0
        """The total number of proposals added."""
        self._all_may_wait = True
        """Whether every proposal since the queue was last empty may wait."""
        self._overlap = 0.0
        """The moving average of whether a proposal found another one pending."""

    @property
    def queued(self) -> int:
        """The number of proposals waiting to be appended."""
        return len(self._queue)

    @property
    def in_flight(self) -> int:
        """The number of entries with proposals that are appended and not yet applied."""
        return len(self._appended)

    @property
    def due(self) -> bool:
        """Whether the queued proposals should be appended now, together as one log entry.

        Once `Limits.groups_in_flight` earlier entries are being replicated, proposals wait until there are enough to
        fill an entry. Each entry has a fixed cost on every node, so fewer and larger entries are cheaper.
        """
        return bool(self._queue) and (
            len(self._appended) < self._groups_in_flight
            or len(self._queue) >= self._group_count
            or self._queue_bytes >= self._group_bytes
        )

    @property
    def is_busy(self) -> bool:
        """Whether the recent proposals often found another one pending."""
        return self._overlap > OVERLAP_MIN

    @property
    def is_gathering(self) -> bool:
        """Whether the queued proposals should wait for others, even if they are due.

        Writes that seldom overlap, such as those of a single writer, would wait in vain.
        """
        return (
            self._all_may_wait
            and self.is_busy
            and 0 < len(self._queue) < min(GATHERED_MAX, self._group_count)
            and self._queue_bytes < self._group_bytes
        )

    def write_any(self, keys: Iterable[bytes]) -> bool:
        """Return whether a queued or unapplied batch writes any of the keys, even if its waiter has timed out."""
        return not self._being_written.keys().isdisjoint(keys)

    def add(self, encoded: bytes, on_done: OnDone, writes: Sequence[bytes] = (), *, may_wait: bool = False) -> Proposal:
        """Queue a batch that writes some keys. Raises Overloaded when the queue is full."""
        full = self._queue_bytes + len(encoded) > self._queue_bytes_max and self._queue
        if len(self._queue) >= self._queue_count or full:
            raise Overloaded("the write queue is full; nothing was changed; back off and try again")
        proposal = Proposal(encoded, on_done, writes)
        self.added += 1
        self._all_may_wait = may_wait and (self._all_may_wait or not self._queue)
        overlaps = 1.0 if self._queue or self._appended else 0.0
        self._overlap += (overlaps - self._overlap) * _OVERLAP_WEIGHT
        for key in writes:
            self._being_written[key] += 1
        self._queue.append(proposal)
        self._queue_bytes += len(encoded)
        return proposal

    def take_group(self) -> list[Proposal]:
        """Dequeue the next proposals that fit in one entry."""
        group: list[Proposal] = []
        size = 0
        while self._queue and len(group) < self._group_count:
            proposal = self._queue[0]
            if group and size + len(proposal.encoded) > self._group_bytes:
                break
            self._queue.popleft()
            self._queue_bytes -= len(proposal.encoded)
            if proposal.abandoned:
                self._written(proposal)
            else:
                proposal.taken = True
                group.append(proposal)
                size += len(proposal.encoded)
        return group

    def appended(self, index: int, term: int, group: Sequence[Proposal]) -> None:
        """Record that a group of proposals was appended as the log entry at (`index`, `term`)."""
        size = sum(len(proposal.encoded) for proposal in group)
        self._appended[index] = (term, group)
        self._appended_bytes[index] = size
        self.uncommitted_bytes += size

    def applied(self, index: int, term: int, outcomes: Sequence[Outcome]) -> None:
        """Resolve the proposals of the applied entry at (`index`, `term`)."""
        appended_term, group = self._appended.pop(index, (0, ()))
        self.uncommitted_bytes -= self._appended_bytes.pop(index, 0)
        for proposal in group:
            self._written(proposal)
        if not group:
            return
        if appended_term != term:
            for proposal in group:
                proposal.resolve(outcome_unknown())
            return
        assert len(group) == len(outcomes), "an entry has an outcome for each of its batches"
        for proposal, outcome in zip(group, outcomes, strict=True):
            proposal.resolve(outcome)

    def _written(self, proposal: Proposal) -> None:
        """Stop tracking the keys of a batch that was applied or never will be."""
        for key in proposal.writes:
            if self._being_written[key] == 1:
                del self._being_written[key]
            else:
                self._being_written[key] -= 1

    def leadership_lost(self, leader_id: str) -> None:
        """Fail all proposals. Queued ones had no effect; appended ones may take effect under another leader."""
        self.fail(queued=lambda: not_leader(leader_id), appended=outcome_unknown)

    def fail(self, *, queued: Callable[[], HoldfastError], appended: Callable[[], HoldfastError]) -> None:
        """Fail every caller that is waiting for the outcome of a proposal."""
        waiting, self._queue, self._queue_bytes = self._queue, deque(), 0
        entries, self._appended, self._appended_bytes = self._appended, {}, {}
        self.uncommitted_bytes = 0
        self._being_written.clear()  # anything that still commits is applied before this node is a ready leader again
        for _, group in entries.values():
            for proposal in group:
                proposal.resolve(appended())
        for proposal in waiting:
            proposal.resolve(queued())
