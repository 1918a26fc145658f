"""Promotes a secondary cluster to primary, or reports in a dry run what a promotion would warn about."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

import structlog

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.records import Mode, ReplicationState
from holdfast.cluster.replication.replication import Replication
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.replication.drill_promotion import DRILL_WARNING
from holdfast.server.replication.gaps import find_gaps
from holdfast.server.replication.readiness import Readiness
from holdfast.storage.barrier import Barrier
from holdfast.storage.feature_level import FeatureLevel

_TWO_PRIMARIES = (
    "stop-writes-after is not set, so there may be two primaries: unless the old primary is stopped or demoted, it"
    " accepts writes, rotates passwords and revokes leases until this cluster reaches it."
)
_SETTING_NOT_KEPT = (
    "At feature level 1, a promoted cluster does not keep stop-writes-after: set it again once a secondary follows."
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
        warnings = [DRILL_WARNING] if drill else self._fencing_warnings()
        replication_state = await self._replication.transitions.promote(mode, force=force, drill=drill)
        if replication_state.epoch.promotion is not None and replication_state.epoch.promotion.gaps:
            gaps = await find_gaps(self._raft, self._barrier())
            _log.warning("replication_promoted_with_gaps", count=len(gaps.paths))
            warnings.append(gaps.warning())
        return replication_state, tuple(warnings)

    async def dry_run(self, mode: Mode) -> tuple[dict[str, Any], tuple[str, ...]]:
        """Check that this secondary can decrypt and load its data. Return the report and a promotion's warnings."""
        transitions = self._replication.transitions
        transitions.promotion_wait_s(mode)  # fail before the long check if the role or mode is wrong
        result = await self._readiness.check()
        problems = self._readiness.problems()
        warnings, missing = self._fencing_warnings(), list[str]()
        if self._replication.revocations.is_revoked:
            warnings = [DRILL_WARNING]
        if mode is Mode.PERFORMANCE:
            warnings.append(_TOKENS_STAY)
        if not problems and transitions.may_have_gaps(mode):
            gaps = await find_gaps(self._raft, self._barrier())
            missing += gaps.paths
            warnings += [gaps.warning()] if missing else []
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

    def _fencing_warnings(self) -> list[str]:
        following = self._replication.state_tracker.following
        if following is None or not following.stop_writes_after_s:
            return [_TWO_PRIMARIES]
        return [] if self._raft.state.feature_level >= FeatureLevel.V0_3 else [_SETTING_NOT_KEPT]
