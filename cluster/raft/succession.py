"""The ranking that chooses the target of every leadership transfer. See DESIGN.md, "Who leads"."""

from collections.abc import Callable, Mapping, Sequence

import structlog

from holdfast.cluster.raft.disk_speed import CLEARLY_FASTER
from holdfast.cluster.raft.fitness import CANNOT_SERVE, Impairment, list_impairments
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.leader import Leadership
from holdfast.cluster.raft.progress import Progress
from holdfast.cluster.raft.quorum import is_majority
from holdfast.cluster.raft.timing import Timing

OnAuditTested = Callable[[Mapping[str, bool]], None]
"""Receives whether each member's audit devices accepted a test entry."""

AuditTester = Callable[[Sequence[str], OnAuditTested], None]
"""Starts a test of the given members' audit devices. Must not block."""

# Operators filter these events by their released logger names.
_log = structlog.get_logger(__name__)


class Succession:
    """Ranks a leader's successors, and transfers the leadership while one is strictly fitter than the leader.

    test_audit: an idle member does not notice that its audit devices have failed, so the leader has them tested.
    """

    def __init__(self, journal: Journal, timing: Timing, test_audit: AuditTester) -> None:
        self._journal = journal
        self._timing = timing
        self._test_audit = test_audit
        self._attempt_s = float("-inf")
        self._attempt_reason: Impairment | None = None
        """Why the latest transfer began; None once its outcome has been logged."""
        self._slow_transfer_due_s = float("-inf")

    def rank(self, leadership: Leadership, now_s: float) -> list[str]:
        """Return the voters that could become the leader, the fittest first. Among equals, a near one comes first."""

        def order(node_id: str) -> tuple[bool, bool, int, float]:
            progress = leadership.progress[node_id]
            round_trip_s = progress.round_trip.seconds
            return (
                not progress.eligible,
                not self._has_caught_up(leadership, progress, now_s),
                progress.impairments,
                round_trip_s if round_trip_s >= self._timing.far_s else 0.0,
            )

        return sorted(leadership.successors(), key=order)

    def step(self, leadership: Leadership, now_s: float, *, current: int, lasting: int) -> None:
        """Start a transfer if one is due. Call only while none is in progress.

        current: this leader's impairments. lasting: those of them that justify a transfer.
        """
        timing = self._timing
        if self._take_attempt_reason(now_s) is Impairment.AUDIT_FAILED:
            _log.error("leader_cannot_audit", not_handed_on="the leadership transfer timed out")
        if current & CANNOT_SERVE:
            pause_s = timing.transfer_timeout_s + timing.transfer_backoff_s
        else:
            if now_s - leadership.began_s < timing.impairment_s:  # some members have not reported yet
                return
            self._request_audit_tests(leadership, now_s, current)
            pause_s = timing.transfer_retry_s if self._attempt_s >= leadership.began_s else 0.0
        if not lasting or now_s < self._attempt_s + pause_s:
            return
        for node_id in self.rank(leadership, now_s):
            if reason := self._find_advantage(leadership, node_id, lasting, now_s):
                self._attempt_s = now_s
                self._attempt_reason = reason
                if reason is Impairment.DISK_SLOW:
                    self.pause_slow_transfers(now_s)
                    _log.warning("slow_disk_leader_hands_over", target=node_id, sync_ms=leadership.slow_sync_ms)
                elif reason not in (Impairment.AUDIT_FAILED, Impairment.DISK_LOW):
                    _log.info("ineligible_leader_hands_over", target=node_id, term=self._journal.getCurrentTerm())
                leadership.begin_transfer(node_id, now_s)
                return

    def record_leader(self, node_id: str, now_s: float) -> None:
        """Record that another node leads, which completes any recent transfer."""
        reason = self._take_attempt_reason(now_s)
        if reason is Impairment.AUDIT_FAILED:
            _log.error("leader_cannot_audit", handed_leadership_to=node_id)
        elif reason is Impairment.DISK_LOW:
            _log.warning("leader_without_room", handed_leadership_to=node_id)

    def pause_slow_transfers(self, now_s: float) -> None:
        """Make no transfer because of a slow disk for a while: the slowness may move with the leader's load."""
        self._slow_transfer_due_s = now_s + self._timing.slow_transfer_pause_s

    def _take_attempt_reason(self, now_s: float) -> Impairment | None:
        reason = self._attempt_reason
        self._attempt_reason = None
        return reason if now_s < self._attempt_s + self._timing.transfer_retry_s else None

    def _request_audit_tests(self, leadership: Leadership, now_s: float, current: int) -> None:
        if now_s < leadership.audit_test_due_s or not current & Impairment.AUDIT_FAILED:
            return
        members = {node_id: leadership.progress[node_id] for node_id in leadership.successors()}
        tested = [name for name, progress in members.items() if progress.eligible]
        due_s = leadership.audit_test_due_s = now_s + self._timing.transfer_retry_s

        def record(results: Mapping[str, bool]) -> None:
            if leadership.audit_test_due_s == due_s:  # otherwise the test was discarded, or a later one has begun
                for node_id, can_audit in results.items():
                    members[node_id].can_audit = can_audit

        self._test_audit(tested, record)

    def _find_advantage(self, leadership: Leadership, node_id: str, own: int, now_s: float) -> Impairment | None:
        """Return the worst impairment that a transfer to a voter ends, or None unless it is strictly fitter."""
        progress = leadership.progress[node_id]
        if not (progress.eligible and self._has_caught_up(leadership, progress, now_s)):
            return None
        if own & CANNOT_SERVE:
            return list_impairments(own)[0]
        if own & Impairment.AUDIT_FAILED and not progress.can_audit:
            return None
        theirs = (progress.impairments | progress.fitness.recent) & ~Impairment.DISK_SLOW
        ours = own & ~Impairment.DISK_SLOW
        if theirs < ours:
            return list_impairments(ours & ~theirs)[0]
        if theirs == ours and own & Impairment.DISK_SLOW and self._is_faster(leadership, node_id, now_s):
            return Impairment.DISK_SLOW
        return None

    def _has_caught_up(self, leadership: Leadership, progress: Progress, now_s: float) -> bool:
        """Return whether a voter responds, and lacks no committed entry that is older than a transfer may take."""
        if progress.contact_s < now_s - self._timing.step_down_s - progress.round_trip.seconds:
            return False
        if progress.match >= leadership.commit:
            return True
        missing = self._journal.at(progress.match + 1)
        oldest_ms = leadership.cluster_time_ms(now_s) - self._timing.transfer_timeout_s * 1000
        return missing is not None and missing.cluster_time_ms >= oldest_ms

    def _is_faster(self, leadership: Leadership, node_id: str, now_s: float) -> bool:
        """Return whether a voter's disk is clearly faster, and the voter reaches a quorum without this leader."""
        report = leadership.progress[node_id].report
        if report is None or report.sync_ms * CLEARLY_FASTER > leadership.slow_sync_ms:
            return False
        reached = [
            name
            for name in leadership.successors()
            if name in (node_id, *report.connected)
            and self._has_caught_up(leadership, leadership.progress[name], now_s)
        ]
        return now_s >= self._slow_transfer_due_s and is_majority(
            len(reached), len(self._journal.configurations.voters)
        )
