"""Membership changes on the leader: one change at a time, their waiters, and the promotion of learners.

A voter is not removed or demoted if the remaining voters would need, for a majority:
- a voter that is out of contact, because nothing could then be committed, not even a change that reverts the removal;
- or a voter that has no entry of the leader's term. If that were a new disk, which does not vote, and the leader failed
  before reaching it, the old majority would be gone and the new one would never have existed.

A voter that is in contact but unhealthy (see `autopilot.py`) suffices with `force`; writes then wait until it has
caught up. A leader that removes itself does not count itself. It steps down once the change is committed and applied
locally, so that the caller gets a response, and appends nothing more by then. A learner is promoted once it reaches,
within an election timeout, the commit index at the start of a catch-up round (thesis 4.2.1).
"""

from collections.abc import Callable, Sequence

import structlog

from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.leader import Leadership
from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.timing import Timing
from holdfast.proto.errors import Conflict, FailedPrecondition, HoldfastError

OnChangeDone = Callable[[int | HoldfastError], None]
"""Called with the index of a membership change or restore once it is applied, or with the error."""

_log = structlog.get_logger(__name__)


class MemberChanges:
    """The leader's membership changes. `append` appends a configuration to the log and returns its index."""

    def __init__(self, journal: Journal, timing: Timing, append: Callable[[Configuration], int]) -> None:
        self._journal = journal
        self._timing = timing
        self._append = append
        self._waiting: dict[int, OnChangeDone] = {}

    def _may_append_change(self, leadership: Leadership) -> bool:
        """Return whether a change may be appended: the term's no-op and the previous change are committed."""
        return leadership.read_ready and self._journal.configurations.index <= leadership.commit

    def begin(
        self,
        leadership: Leadership,
        change: Callable[[Configuration], Configuration],
        on_done: OnChangeDone,
        *,
        now_s: float,
        force: bool = False,
    ) -> None:
        """Append a change immediately. With `force`, reachable voters count even if they have not caught up.

        Raises Conflict, FailedPrecondition if the remaining voters could not form a quorum, or an error of `change`.
        """
        configuration = change(self._journal.configurations.current)
        if not self._may_append_change(leadership):
            raise Conflict(
                "another membership change is in progress, or the leader was just elected; try again in a moment"
            )
        _check_remaining_voters(
            leadership, self._journal.configurations.voters, configuration.voters, now_s, force=force
        )
        self._waiting[self._append(configuration)] = on_done

    def promote_learners(self, leadership: Leadership, now_s: float, *, may_vote: Callable[[str], bool]) -> None:
        """Promote one learner that is marked for promotion, is allowed by `may_vote` and has caught up."""
        current = self._journal.configurations.current
        if not current.promoting or not self._may_append_change(leadership):
            return
        for node_id in current.promoting:
            progress = leadership.progress.get(node_id)
            within_s = self._timing.election_min_s
            if (
                progress is not None
                and may_vote(node_id)
                and progress.finished_round_in_time(leadership.commit, now_s, within_s=within_s)
                and progress.connected
            ):
                _log.info("learner_promoted", member=node_id)
                self._append(current.promoted(node_id))
                return

    def remove_dead(self, leadership: Leadership, node_id: str, *, silent_s: float) -> None:
        """Remove a dead member, unless another change is in progress."""
        if self._may_append_change(leadership):
            _log.warning(
                "dead_server_removed",
                member=node_id,
                silent_s=round(silent_s),
                advice="the node is no longer a member; if the machine returns, join it under a new node id",
            )
            self._append(self._journal.configurations.current.without(node_id))

    def applied(self, index: int) -> OnChangeDone | None:
        """Remove and return the callback that waits for the membership change that was applied at `index`."""
        return self._waiting.pop(index, None)

    def fail(self, error: Callable[[], HoldfastError]) -> None:
        """Fail every caller that is waiting for a membership change."""
        waiting, self._waiting = self._waiting, {}
        for on_done in waiting.values():
            on_done(error())


def _check_remaining_voters(
    leadership: Leadership, before: Sequence[str], left: Sequence[str], now_s: float, *, force: bool
) -> None:
    """Raise FailedPrecondition if removing a voter would leave no reliable majority.

    Without a majority nothing could be committed, not even a change that reverts the removal.
    """
    if set(before) <= set(left):
        return
    absent = leadership.absent(left, now_s)
    if not _leaves_majority(absent, left):
        raise FailedPrecondition(
            f"the remaining voters would need {', '.join(absent)} for a majority, which the leader cannot"
            " reach: start them and wait until they have caught up (see the list of peers), or remove them"
            " first"
        )
    behind = [node_id for node_id in left if node_id in absent or not leadership.autopilot.healthy(node_id)]
    if not (force or _leaves_majority(behind, left)):
        raise FailedPrecondition(
            f"the remaining voters would need {', '.join(behind)} for a majority, which must catch up first:"
            " writes would block until then. Wait for that (see the autopilot state), or use force"
        )


def _leaves_majority(without: Sequence[str], voters: Sequence[str]) -> bool:
    return 2 * (len(voters) - len(without)) > len(voters)
