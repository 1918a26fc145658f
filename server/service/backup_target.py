"""Checks that this member could save a scheduled snapshot, before it leads and has to."""

import asyncio
from collections.abc import Callable

import structlog

from holdfast.cluster.changes import IdlePause
from holdfast.common.path_threads import run_for_path
from holdfast.proto.errors import Unavailable
from holdfast.server.service.checks import Check, FailedCheck
from holdfast.server.snapshots.targets import Target

EVERY_S = 300.0
RETRY_S = 30.0
TIMEOUT_S = 30.0
INACTIVE_S = 1.0

log = structlog.stdlib.get_logger(__name__)


class BackupTargetMonitor:
    """Runs one check of the target at a time. may_contact: returns False while the node is sealed or in a drill."""

    def __init__(self, target: Target, may_contact: Callable[[], bool]) -> None:
        self._target = target
        self._may_contact = may_contact
        self._problem: str | None = None

    def failures(self) -> list[FailedCheck]:
        """Return the result of the latest check."""
        return [] if self._problem is None else [FailedCheck(Check.BACKUP_TARGET)]

    async def step(self) -> float:
        """Check the target. Return the pause before the next check."""
        if not self._may_contact():
            self._problem = None
            return IdlePause(INACTIVE_S)
        overdue = asyncio.get_running_loop().call_later(TIMEOUT_S, self._note, f"{self._target.label} does not respond")
        try:
            await run_for_path(("snapshot target check", self._target.label), self._target.check_writable)
        except Unavailable as error:
            self._note(error.message)
            return RETRY_S
        finally:
            overdue.cancel()
        self._problem = None
        return EVERY_S

    def _note(self, problem: str) -> None:
        if problem != self._problem:
            log.warning("backup_target_unusable", message=problem)
        self._problem = problem
