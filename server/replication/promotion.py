"""Promotes a secondary cluster to primary, or reports in a dry run what a promotion would warn about."""

import asyncio
import math
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

import structlog

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.promotion_wait import POLL_S
from holdfast.cluster.replication.records import Mode, ReplicationState
from holdfast.cluster.replication.replication import Replication
from holdfast.core.request import Response
from holdfast.proto.errors import FailedPrecondition, HoldfastError, OutcomeUnknown, Unavailable
from holdfast.server.replication.drill_promotion import DRILL_WARNING
from holdfast.server.replication.gaps import find_gaps
from holdfast.server.replication.readiness import CANNOT_AUDIT, Readiness
from holdfast.storage.barrier import Barrier

REQUEST_WAIT_S_MAX = 25.0
"""The longest wait inside a promotion request; a client would time out soon after."""

_NO_AUTOMATIC_RETRY_S = 61
"""A delay after which gRPC clients retry no write. With a shorter one, they would sleep before reading the status."""

_IN_PROGRESS = (
    "The promotion is in progress, and this cluster is not a primary yet. It has begun to fence the old primary, and"
    " finishes in about {} s. To undo that, run `holdfast operator replication cancel-promotion`."
)
_TWO_PRIMARIES = (
    "stop-writes-after is not set, so there may be two primaries: unless the old primary is stopped or demoted, it"
    " accepts writes, rotates passwords and revokes leases until this cluster reaches it."
)
_SHARED_FENCE = (
    "For stop-writes-after, the performance primary counts a performance secondary and its DR secondaries as one"
    " cluster, and keeps writing while any of them follows it. Before you make one of them the performance primary,"
    " stop any other that acts as the performance secondary, and promote no other until it follows the new primary."
)
_FILTER_MAY_BE_LOST = (
    "The primary is unreachable, so a recent change of a paths filter may be missing here. If you may have narrowed the"
    " filter of a performance secondary ({}), stop all of its nodes until you have written the filter again. If it has"
    " already followed this cluster, it may have the excluded secrets: change them."
)
_TOKENS_STAY = "The old primary's tokens, leases and local mounts are not replicated to a performance secondary."

_log = structlog.stdlib.get_logger(__name__)


class Promoter:
    """Promotes a secondary, on its leader. barrier: returns the barrier or raises Sealed."""

    def __init__(
        self, replication: Replication, readiness: Readiness, raft: RaftNode, barrier: Callable[[], Barrier]
    ) -> None:
        self._replication = replication
        self._readiness = readiness
        self._raft = raft
        self._barrier = barrier
        self._running: dict[object, asyncio.Task[Response]] = {}

    async def serve(
        self, mode: Mode, options: object, promote: Callable[[], Coroutine[Any, Any, Response]]
    ) -> Response | None:
        """Run `promote` independently of the request, or join the promotion with equal `options` that is in progress.

        Return its response, or None if it has longer to wait than a request can.
        """
        is_long = self._replication.transitions.promotion_wait_s(mode) > REQUEST_WAIT_S_MAX
        if (task := self._running.get(options)) is None:
            task = self._running[options] = asyncio.ensure_future(promote())
            task.add_done_callback(self._ended)
        await asyncio.wait({task}, timeout=POLL_S if is_long else None)
        return task.result() if task.done() else None

    def unfinished(self, warnings: tuple[str, ...], *, vault_api: bool) -> HoldfastError:
        """Return the error for a promotion that outlasts a request whose success would mean that it has finished.

        On OutcomeUnknown, the gRPC clients of every release read the status, and those that can wait do so. A retry
        after the delay in the message joins the promotion.
        """
        left_s = self._replication.transitions.promotion_wait.left_s or 0
        retry_s = max(1, math.ceil(left_s - REQUEST_WAIT_S_MAX / 2))
        advice = f"Repeat the request in {retry_s} s, or poll the status until the mode is primary."
        message = " ".join((*warnings, advice))
        if vault_api:
            return Unavailable(message, retry_after_ms=retry_s * 1000)
        return OutcomeUnknown(message, retry_after_ms=max(retry_s, _NO_AUTOMATIC_RETRY_S) * 1000)

    def cancel(self) -> None:
        """Cancel the waiting promotion. Raises FailedPrecondition."""
        self._replication.transitions.promotion_wait.cancel()
        self._running.clear()  # the task ends by itself, and the next request must not join it

    def _ended(self, task: asyncio.Task[Response]) -> None:
        self._running = {options: other for options, other in self._running.items() if other is not task}
        if not task.cancelled() and (error := task.exception()) is not None:
            reason = error.message if isinstance(error, HoldfastError) else type(error).__name__
            _log.warning("promotion_failed", message=reason)

    async def progress_warnings(self, mode: Mode, *, drill: bool) -> tuple[str, ...]:
        """Return the warnings for a promotion that outlasts its request."""
        transitions = self._replication.transitions
        warnings = [_IN_PROGRESS.format(math.ceil(transitions.promotion_wait.left_s or 0))]
        warnings += self._takeover_warnings(drill=drill)
        if self._readiness.copied and transitions.may_have_gaps(mode):
            gaps = await find_gaps(self._raft, self._barrier())
            warnings += [gaps.warning()] if gaps.paths else []
        return (*warnings, *await self._audit_warnings())

    async def _audit_warnings(self) -> list[str]:
        with suppress(Unavailable):  # a seal must not fail a promotion that has begun
            if self._replication.state_tracker.whole:
                await self._readiness.test_audit()
        return [] if self._readiness.audit_works else [CANNOT_AUDIT]

    async def promote(
        self, mode: Mode, *, force: bool, drill: bool = False
    ) -> tuple[ReplicationState, tuple[str, ...]]:
        """Promote this cluster, and return its new replication state and the warnings. Raise FailedPrecondition if the
        latest readiness check failed, unless `force` is set.
        """
        result = self._readiness.result
        if result is not None and result.problems and self._readiness.copied and not force:
            raise FailedPrecondition(
                f"this secondary failed its readiness check ({'; '.join(result.problems)}), and after a promotion a"
                " node would exit on reading a damaged record: promote another secondary, or add force"
            )
        warnings = self._takeover_warnings(drill=drill)
        warnings += self._replication.reachability.list_warnings()
        replication_state = await self._replication.transitions.promote(mode, force=force, drill=drill)
        if replication_state.epoch.promotion is not None and replication_state.epoch.promotion.gaps:
            gaps = await find_gaps(self._raft, self._barrier())
            if gaps.paths:
                _log.warning("replication_promoted_with_gaps", count=len(gaps.paths))
                warnings.append(gaps.warning())
        return replication_state, (*warnings, *await self._audit_warnings())

    async def dry_run(self, mode: Mode) -> tuple[dict[str, Any], tuple[str, ...]]:
        """Check that this secondary can decrypt and use its data. Return the report and a promotion's warnings."""
        transitions = self._replication.transitions
        transitions.promotion_wait_s(mode)  # fail before the long check if the role or mode is wrong
        result = await self._readiness.check()
        if not self._replication.receiver.progress.trouble:  # otherwise a failover would wait for a lost primary
            await self._replication.reachability.check()
        problems = self._readiness.problems()
        warnings, missing = self._takeover_warnings(drill=self._replication.revocations.is_revoked), list[str]()
        warnings += self._replication.reachability.list_warnings()
        if mode is Mode.PERFORMANCE:
            warnings.append(_TOKENS_STAY)
        if not problems and transitions.may_have_gaps(mode):
            gaps = await find_gaps(self._raft, self._barrier())
            missing += gaps.paths
            warnings += [gaps.warning()] if missing else []
        if self._readiness.copied and not result.problems:
            unmet, unchecked = await self._readiness.check_requirements()
            problems = (*problems, *unmet)
            warnings += unchecked
        report = {
            "dry_run": True,
            "promotable": not problems,
            "problems": list(problems),
            "records_checked": result.records,
            "records_undecryptable": result.undecryptable,
            "missing_paths": missing,
            "wait_seconds": math.ceil(transitions.promotion_wait_s(mode)),
        }
        return report, tuple(warnings)

    def _takeover_warnings(self, *, drill: bool) -> list[str]:
        """Return the warnings about the other clusters, which a drill does not affect."""
        return [DRILL_WARNING] if drill else [*self._fencing_warnings(), *self._filter_warnings()]

    def _filter_warnings(self) -> list[str]:
        following = self._replication.state_tracker.following
        if following is None or not self._replication.receiver.progress.trouble:
            return []
        ids = sorted(sibling.id for sibling in following.siblings if sibling.mode is Mode.PERFORMANCE)
        return [_FILTER_MAY_BE_LOST.format(", ".join(ids))] if ids else []

    def _fencing_warnings(self) -> list[str]:
        tracker = self._replication.state_tracker
        upstream = None if tracker.current is None else tracker.current.upstream
        warnings = [_SHARED_FENCE] if upstream is not None and upstream.stop_writes_after_s else []
        if tracker.following is None or not tracker.following.stop_writes_after_s:
            return [_TWO_PRIMARIES, *warnings]
        return warnings
