"""Log compaction.

An entry is removed only if every member that keeps up has it and the local state machine has applied it durably. A tail
of recent entries is retained for members that restart.

The tail is `log_tail` entries or 64 MiB of payload, whichever is less. The index to compact to is recomputed after the
state's sync, because a member may have been added meanwhile. A member keeps up if it had contact within `away_s` and is
at most `log_lag` behind; a new member counts as having contact. A member that needs older entries is sent a snapshot.
During the transfer, the log is retained from the snapshot's position, again within `log_lag`, because a starting node
reads its whole log. An unreachable, slow or stuck member therefore blocks nothing, and a member can be added at any
time.
"""

from collections.abc import Callable

import structlog

from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.outbox import RunJob
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.raft.timing import Limits

_log = structlog.get_logger(__name__)


def lag(journal: Journal, limits: Limits, index: int) -> float:
    """Return how far `index` is behind the end of the log, as a fraction of the lag that a member is allowed.

    `index` must not be below the last compacted entry.
    """
    last = journal.last_index
    return max((last - index) / limits.log_lag, journal.size_between(index, last) / limits.log_lag_bytes)


class LogCompactor:
    """Compacts one node's log incrementally. `on_failure` is called if the state machine's sync fails."""

    def __init__(
        self,
        journal: Journal,
        machine: StateMachine,
        limits: Limits,
        *,
        run_job: RunJob,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._journal = journal
        self._machine = machine
        self._limits = limits
        self._run_job = run_job
        self._on_failure = on_failure
        self._held_by_all = 0
        self._applied = 0
        self._running = False

    def held_by_all(self, index: int) -> None:
        """Record the index that the leader reports as durable on all members. It decreases when a member is added."""
        self._held_by_all = index

    @property
    def held(self) -> int:
        """The log index that the leader last reported as durable on all members."""
        return self._held_by_all

    def step(self) -> None:
        """Unload old entries from memory, and start a compaction if enough entries can be removed."""
        if (applied := self._machine.applied.index) != self._applied:
            self._applied = applied
            self._journal.unload(applied, retained_bytes=self._limits.log_memory_bytes)
        if self._running:
            return
        base = self._journal.base.index
        floor = self._floor()
        few = floor - base < self._limits.trim_step
        if floor <= base or (few and self._journal.size_between(base, floor) < self._limits.trim_step_bytes):
            return
        to_index = min(floor, base + self._limits.trim_max)
        self._running = True
        # This sync makes everything applied so far durable, which includes all entries up to `to_index`.
        self._run_job(self._machine.sync, lambda error: self._state_is_durable(to_index, error))

    def _floor(self) -> int:
        """Return the highest index that can be removed now, allowing for the retained tail."""
        held = min(self._held_by_all, self._machine.applied.index, self._journal.synced)
        return self._journal.before_tail(held, count=self._limits.log_tail, bytes_max=self._limits.log_tail_bytes)

    def _state_is_durable(self, to_index: int, error: BaseException | None) -> None:
        self._running = False
        if error is not None:
            self._on_failure(error)
            return
        # A member that was added during the sync needs the log from its start.
        to_index = min(to_index, self._floor())
        if to_index > self._journal.base.index:
            self._journal.compact(to_index)
            _log.info("log_trimmed", first_index=to_index + 1, last_index=self._journal.last_index)
