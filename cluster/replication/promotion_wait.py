"""The first phase of a promotion: the secondary withholds its reports until that has fenced the primary.

The phase exists only in the leader's memory and changes nothing that is stored. However it ends without a promotion,
the reports resume, and with them the primary's writes.

The phase shows in the status, and can be cancelled. It outlives the request, which returns early if the wait is long.
The `promoting` flag ends it: from then on any leader finishes, and an error says so. Storing the wait would need a new
format, and a promotion that nobody is watching any more could complete hours later, when a quorum returns.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

import structlog

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.fencing import promotion_delay_s
from holdfast.cluster.replication.records import ReplicationState
from holdfast.cluster.replication.reporter import Reporter
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.proto.errors import FailedPrecondition, HoldfastError, OutcomeUnknown, Unavailable

POLL_S = 0.25

_log = structlog.stdlib.get_logger(__name__)


@dataclass
class _Attempt:
    term: int
    """The leader's term. In any other, another node may have reported."""
    primary_id: str
    delay_s: float
    """How old the latest report must be."""
    is_waiting: bool = True
    is_cancelled: bool = False


class PromotionWait:
    """Waits on a secondary's leader for the old primary to stop, and lets an operator see and cancel that."""

    def __init__(self, raft: RaftNode, state_tracker: ReplicationStateTracker, reporter: Reporter) -> None:
        self._raft = raft
        self._state_tracker = state_tracker
        self._reporter = reporter
        self._attempt: _Attempt | None = None

    @property
    def left_s(self) -> float | None:
        """The seconds that a promotion still has to wait; None unless one is waiting."""
        attempt = self._attempt
        return self._reporter.wait_s(attempt.delay_s) if attempt is not None and attempt.is_waiting else None

    @property
    def is_finishing(self) -> bool:
        """Whether a promotion is past its wait, and can no longer be cancelled."""
        following, attempt = self._state_tracker.following, self._attempt
        return following is not None and (following.promoting or (attempt is not None and not attempt.is_waiting))

    def cancel(self) -> None:
        """Cancel the waiting promotion. Raises FailedPrecondition if there is none."""
        if self.is_finishing:
            raise FailedPrecondition(
                "the promotion is finishing and can no longer be cancelled: to fail back, promote the old primary"
                " once it follows this cluster"
            )
        if self._attempt is None or not self._attempt.is_waiting:
            raise FailedPrecondition("no promotion is in progress: see `holdfast operator replication status`")
        self._attempt.is_cancelled = True
        self._attempt = None
        self._reporter.resume()

    @asynccontextmanager
    async def primary_stopped(self, part: ReplicationState) -> AsyncIterator[None]:
        """Enter once the primary of `part` has stopped writing. The body promotes, and calls `check` before it does."""
        if self._attempt is not None:
            raise FailedPrecondition(
                "another promotion is in progress: see `holdfast operator replication status`, or cancel it with"
                " `holdfast operator replication cancel-promotion`"
            )
        delay_s = 0.0 if part.promoting else promotion_delay_s(part.stop_writes_after_s)
        attempt = self._attempt = _Attempt(self._raft.leader_term(), _primary_id(part), delay_s)
        try:
            await self._wait(attempt)
            yield
        except HoldfastError as error:
            # After an unknown outcome the promotion may yet be committed, so the primary must stay fenced for now.
            if self._attempt is attempt and not isinstance(error, OutcomeUnknown):
                self._reporter.resume()
            raise
        finally:
            if self._attempt is attempt:
                self._attempt = None

    async def _wait(self, attempt: _Attempt) -> None:
        if attempt.delay_s:
            _log.info("promotion_waits", seconds=self._reporter.wait_s(attempt.delay_s))
        while attempt.delay_s and (left_s := self._reporter.silence(attempt.delay_s)):
            await asyncio.sleep(min(left_s + 0.001, POLL_S))
            if attempt.is_cancelled:
                raise FailedPrecondition("the promotion was cancelled, and this cluster remains a secondary")
            self.check()
        attempt.is_waiting = False

    def check(self) -> None:
        """Raise unless the wait still applies to this leader and to this cluster's present primary."""
        attempt, part = self._attempt, self._state_tracker.following
        assert attempt is not None
        if self._raft.leader_term() != attempt.term:
            raise Unavailable("the leader changed, so the promotion was abandoned and nothing changed: promote again")
        if part is not None and part.superseded is not None:  # it would announce to nobody
            raise FailedPrecondition(
                f"{part.superseded.site.name} has just been promoted, and this cluster is about to follow it: check"
                " the status, and promote again only if this cluster should replace that one"
            )
        if part is None or _primary_id(part) != attempt.primary_id:
            name = "no cluster" if part is None or part.primary is None else part.primary.name
            raise FailedPrecondition(
                f"this cluster follows {name} now, so the promotion was abandoned: check the status, and promote"
                " again only if that is still right"
            )


def _primary_id(part: ReplicationState) -> str:
    return "" if part.primary is None else part.primary.cluster_id
