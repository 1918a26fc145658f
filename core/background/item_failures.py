"""Isolates the items of periodic tasks: one that fails or hangs is undone, reported, and skipped for a while.

Failures live in the leader's memory, because a failed step commits nothing. A new leader runs every task, and so finds
them again. `ItemFailures.publish` stores a bounded copy for `sys/attention`.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from itertools import islice, zip_longest
from typing import NamedTuple

import structlog

from holdfast.cluster.raft.consensus import Applied, Consensus
from holdfast.core.attention.skipped_work import NAME, PREFIX, SkippedItem, SkippedItems
from holdfast.core.plugin import records
from holdfast.proto.errors import Fatal, HoldfastError, Sealed
from holdfast.storage.inconsistency import isolated
from holdfast.storage.transaction import Transaction

RETRY_S = 60.0
RETRY_AFTER_TIMEOUT_S = 600.0
"""How long an item is skipped. One that hangs takes a whole step from the others."""

FORGET_S = 600.0
"""A failure is forgotten this long after its task could have offered the item again: the object is gone."""

TRACKED_MAX = 1000
"""The failures that are remembered for one mount. Further items are attempted in every step."""

REPORTED_MAX = 500
WHOLE_STEP = ""
"""The path under which a failure outside any item is recorded."""

_TEXT_MAX = 400
_TIMEOUT_S = 10.0

log = structlog.stdlib.get_logger(__name__)


class _Failure(NamedTuple):
    error: str
    retry_s: float
    forget_s: float


class ItemFailures:
    """The failed items of all mounts, by mount UUID and path."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._mounts: dict[str, dict[str, _Failure]] = {}
        self._published: tuple[SkippedItem, ...] | None = None
        """None while the stored copy is unknown."""

    @property
    def is_settled(self) -> bool:
        """Whether `publish` has no write to retry, and no failure to forget later."""
        return self._published == ()

    def clear(self) -> None:
        """Forget everything, when the node is sealed or no longer leads."""
        self._mounts = {}
        self._published = None

    def add(self, uuid: str, path: str, error: str, *, pause_s: float, period_s: float) -> None:
        """Record a failure, after which the item waits for `pause_s`."""
        failures = self._mounts.setdefault(uuid, {})
        if path in failures or len(failures) < TRACKED_MAX:
            retry_s = self._monotonic() + pause_s
            failures[path] = _Failure(error[:_TEXT_MAX], retry_s, retry_s + period_s + FORGET_S)

    def discard(self, uuid: str, path: str) -> None:
        """Record a success."""
        self._mounts.get(uuid, {}).pop(path, None)

    def is_waiting(self, uuid: str, path: str) -> bool:
        """Return whether it is too early to attempt an item again."""
        failure = self._mounts.get(uuid, {}).get(path)
        return failure is not None and self._monotonic() < failure.retry_s

    async def publish(self, consensus: Consensus, txn: Transaction, locate: Callable[[str], str | None]) -> None:
        """Store the failures if they have changed. locate: returns a mount's full path, or None if it is gone."""
        items = self._collect(locate)
        if items == self._published:
            return
        self._published = None
        view = txn.view(PREFIX)
        if items:
            records.save(view, NAME, SkippedItems(items=items))
        elif await view.get(NAME) is not None:
            view.delete(NAME)
        try:
            if not txn.writes or isinstance(await consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S), Applied):
                self._published = items
        except Fatal:
            raise
        except HoldfastError as error:  # the next step tries again
            log.warning("periodic_failures_not_stored", problem=error.reason)

    def _collect(self, locate: Callable[[str], str | None]) -> tuple[SkippedItem, ...]:
        """Drop outdated failures, and return the others. Mounts take turns, so that none fills the report."""
        now_s = self._monotonic()
        by_mount = []
        for uuid, failures in list(self._mounts.items()):
            base = locate(uuid)
            current = {path: failure for path, failure in failures.items() if now_s < failure.forget_s}
            if base is None or not current:
                del self._mounts[uuid]
                continue
            self._mounts[uuid] = current
            by_mount.append([SkippedItem(base + path, failure.error) for path, failure in sorted(current.items())])
        return tuple(islice((item for turn in zip_longest(*by_mount) for item in turn if item), REPORTED_MAX))


@dataclass(kw_only=True)
class StepItems:
    """The items of one step."""

    failures: ItemFailures
    uuid: str
    engine: str
    period_s: float
    effects: list[tuple[str, str]] = field(default_factory=list)
    """The name and path of each audit event that follows the commit."""
    was_interrupted: bool = False
    """Whether the step was cancelled within an item."""

    async def attempt[*Arguments, T](
        self, txn: Transaction, path: str, work: Callable[[*Arguments], Awaitable[T]], /, *args: *Arguments
    ) -> T | None:
        """Implement `PeriodicContext.attempt`."""
        if self.failures.is_waiting(self.uuid, path):
            return None
        savepoint = txn.savepoint()
        effect_count = len(self.effects)
        problem = "a record cannot be read: run `holdfast operator diagnose`"
        try:
            async with isolated(txn):
                result = await work(*args)
                self.failures.discard(self.uuid, path)
                return result
        except Fatal, Sealed:
            raise
        except asyncio.CancelledError:
            if not self.was_interrupted:  # items may be nested, and only the innermost is to blame
                self._fail(path, "it timed out: check the server or HSM that it needs", RETRY_AFTER_TIMEOUT_S)
            self.was_interrupted = True
            raise
        except HoldfastError as error:
            problem = error.message
        except Exception as error:  # noqa: BLE001  (a plugin may raise anything, and its message may contain secrets)
            problem = f"the plugin raised {type(error).__name__}"
        txn.roll_back(savepoint)
        del self.effects[effect_count:]
        if await txn.unchanged():  # otherwise a concurrent write may be the cause
            self._fail(path, problem, RETRY_S)
        return None

    def _fail(self, path: str, problem: str, pause_s: float) -> None:
        log.warning("periodic_work_failed", engine=self.engine, error="an item was skipped", again_s=pause_s)
        self.failures.add(self.uuid, path, problem, pause_s=pause_s, period_s=self.period_s)
