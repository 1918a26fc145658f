"""Finds out whether the snapshot target holds the backups of an earlier cluster."""

import asyncio
from pathlib import Path
from typing import NamedTuple

from holdfast.common.path_threads import run_for_path
from holdfast.common.tasks import shield
from holdfast.proto.errors import Unavailable
from holdfast.server.config import NodeConfig
from holdfast.server.service.reasons import Explanation
from holdfast.server.snapshots.targets import FolderTarget, Target

NO_LASTING_TARGET = Explanation(
    "would initialize an empty cluster, with the declared credentials, after the loss of all data directories",
    "set snapshots.target to a place that outlasts them, or remove the initialize section once it has finished",
)


def has_lasting_target(config: NodeConfig) -> bool:
    """Return whether backups are saved outside the data directory, so that they can reveal its loss."""
    return config.snapshots is not None and not Path(config.snapshots.target).is_relative_to(config.data_dir)


class TargetState(NamedTuple):
    """What a probe found."""

    may_have_backups: bool = False
    problem: str = ""
    """Why the target is unusable. It may then be a share that is not mounted."""


class BackupProbe:
    """Inspects the target. Concurrent callers share one call, so a hanging target occupies one thread."""

    def __init__(self, target: Target | None) -> None:
        self._target = target
        self._call: asyncio.Future[TargetState] | None = None

    @property
    def is_local(self) -> bool:
        """Whether the target is a directory, which other nodes may not share."""
        return isinstance(self._target, FolderTarget)

    async def inspect(self, timeout_s: float) -> TargetState:
        """Return the target's state."""
        target = self._target
        if target is None:
            return TargetState()
        if self._call is None or self._call.done():
            inspection = run_for_path(("snapshot target inspection", target.label), lambda: _inspect(target))
            self._call = asyncio.ensure_future(inspection)
        try:
            return await asyncio.wait_for(shield(self._call), timeout_s)
        except TimeoutError:
            return TargetState(may_have_backups=True, problem=f"{target.label} does not respond")


def _inspect(target: Target) -> TargetState:
    try:
        if target.has_backups():
            return TargetState(may_have_backups=True)
        target.check_writable()
    except Unavailable as error:
        return TargetState(may_have_backups=True, problem=error.message)
    return TargetState()
