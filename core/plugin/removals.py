"""Fulfills obligations (`obligations.py`). A plugin declares `removals`, and says only how to remove one object.

`Removals.attempt` decides when a removal is complete. The mount's periodic task calls it, and so do the request that
disables the mount and, afterwards, the revocation queue (`core/leases/obligations.py`).
"""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime

import structlog
from msgspec.structs import replace

from holdfast.common.clock import is_ahead
from holdfast.core.plugin import records
from holdfast.core.plugin.attention import GRACE, AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.helpers import left_in_place
from holdfast.core.plugin.helpers.due_index import AGAIN_S, DELAY_S_MAX, DUE
from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.obligations import FOLDER, Obligation, ObligationStore, adopt_obligation, put_obligation
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.side_effects import NothingDone
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError, Rejected, Sealed

log = structlog.stdlib.get_logger(__name__)

_IN_USE = "a restore or a failover brought back the record that uses it: repair, rotate or delete that record"


class RemovalWaits(FailedPrecondition):
    """Nothing has failed, but the removal must be repeated."""


class KeyPropagating(FailedPrecondition):
    """The provider has rejected a key that it may not know yet. A request repeats the removal."""


@contextmanager
def using_root_key(*, is_new: bool) -> Iterator[None]:
    """Turn a provider's rejection into KeyPropagating, if `rotate-root` has only just created the mount's key."""
    try:
        yield
    except (NothingDone, FailedPrecondition, Rejected) as failure:
        error = failure.error if isinstance(failure, NothingDone) else failure
        if is_new and isinstance(error, FailedPrecondition | Rejected) and not isinstance(error, RemovalWaits):
            raise KeyPropagating(f"the new key may need a minute to propagate; {error.message}") from None
        raise


@dataclass(kw_only=True, repr=False)
class Removal:
    """One attempt to fulfill an obligation."""

    name: str
    obligation: Obligation
    now: datetime
    removed_mount: str = ""
    """The mount's full path if it is being removed, or is gone. The attempt may then be early."""
    was_found: bool = False
    """The plugin sets it once it has deleted the object. It is remembered even if a later step fails."""
    left_in_place: str = ""
    """The plugin sets it to describe what it will never remove."""


async def _never_in_use(_obligation: Obligation, _view: StorageView) -> bool:
    return False


@dataclass(frozen=True, kw_only=True)
class Removals:
    """What a plugin declares about its external objects."""

    store: ObligationStore
    config_path: str
    """The path under which `sys/attention` reports a failure."""
    remove: Callable[[Removal, StorageView], Awaitable[None]]
    """Must be idempotent. It raises a HoldfastError or NothingDone if the object may remain."""
    is_in_use: Callable[[Obligation, StorageView], Awaitable[bool]] = _never_in_use
    """Returns whether a stored record needs the object of an adopted obligation."""
    describe_in_use: Callable[[StorageView], AsyncIterator[str]] = lambda _view: paced(())
    """Describes the objects of the stored records. Disabling the mount leaves them in place."""
    reports_rotation_at_once: bool = False
    """Whether `sys/attention` lists a root rotation before it has failed or is late."""

    async def attempt(self, removal: Removal, view: StorageView) -> HoldfastError | None:
        """Delete the obligation if it is now fulfilled. Otherwise store its progress, and return why it remains."""
        now = removal.now.timestamp()
        obligation = removal.obligation = _with_corrected_times(removal.obligation, now)
        try:
            await self._remove(removal, view)
        except Sealed, Fatal, BadRecord:
            raise
        except (HoldfastError, NothingDone) as failure:
            error = failure.error if isinstance(failure, NothingDone) else failure
        else:
            await self.store.cancel(view, removal.name)
            if removal.left_in_place:
                await left_in_place.note_in_mount(view, removal.left_in_place, removal.removed_mount)
            return None
        remaining = replace(
            obligation,
            due=obligation.due if removal.removed_mount else max(now + AGAIN_S, obligation.writing_until),
            search_until=0 if removal.was_found else obligation.search_until,
            problem="" if isinstance(error, RemovalWaits) else error.message,
        )
        await self.store.save(view, removal.name, remaining)
        return error

    async def _remove(self, removal: Removal, view: StorageView) -> None:
        obligation = removal.obligation
        _check_reached(removal, obligation.writing_until, "a write may still be in progress")
        if obligation.is_adopted and await self.is_in_use(obligation, view):
            if not removal.removed_mount:
                raise FailedPrecondition(_IN_USE)
            removal.left_in_place = obligation.description
            return
        await self.remove(removal, view)
        if not removal.was_found:
            _check_reached(removal, obligation.search_until, "it was not found, but may still appear")

    async def run_step(self, context: PeriodicContext, view: StorageView, name: str) -> None:
        """Implement `due_index.Step` for the folder of obligations."""
        obligation = await self.store.load(view, name)
        if obligation is None:
            return
        removal = Removal(name=name, obligation=obligation, now=context.now)
        error = await self.attempt(removal, view)
        if error is None or isinstance(error, RemovalWaits):
            return
        if obligation.account:
            log.warning("removal_failed", problem=error.reason, again_s=AGAIN_S)
        else:
            log.warning("root_rotation_failed", problem=error.reason, again_s=AGAIN_S)

    def attention(self) -> Sequence[RecordCheck]:
        """Return the checks for failing and overdue removals."""
        return RecordCheck(f"{FOLDER}/", self._inspect), RecordCheck(DUE, self._inspect_legacy)

    async def _inspect_legacy(self, context: AttentionContext, view: StorageView, _name: str) -> AsyncIterator[Item]:
        for name in await self.store.legacy_names(view):
            async for item in self._inspect(context, view, name):
                yield item

    async def _inspect(self, context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
        obligation = await self.store.load(view, name)
        if obligation is None:
            return
        due = datetime.fromtimestamp(obligation.due, UTC)
        is_always_listed = self.reports_rotation_at_once and not obligation.account
        if not (obligation.problem or due <= context.now - GRACE or is_always_listed):
            return
        if obligation.account:
            subject = Subject.singleton(Kind.EXTERNAL_ACCOUNT, self.config_path)
            yield Item(subject, Reason.NOT_REVOKED, last_error=obligation.problem, detail=obligation.account)
        else:
            subject = Subject.singleton(Kind.ROOT_CREDENTIAL, self.config_path)
            yield Item(subject, Reason.NOT_ROTATED, due, obligation.problem, obligation.description)


def _check_reached(removal: Removal, moment: float, reason: str) -> None:
    remaining_s = math.ceil(moment - removal.now.timestamp())
    if remaining_s > 0:
        raise RemovalWaits(f"{reason}: wait {remaining_s} s")


def _with_corrected_times(obligation: Obligation, now: float) -> Obligation:
    """Bring forward the times that a fast clock has set."""
    latest = now + DELAY_S_MAX
    if not is_ahead(max(obligation.search_until, obligation.writing_until), latest + AGAIN_S):
        return obligation
    return replace(
        obligation,
        search_until=min(obligation.search_until, latest),
        writing_until=min(obligation.writing_until, latest),
    )


async def _split_unsent(histories: Histories) -> AsyncIterator[ChangedObject]:
    for path, record in histories.changed.items():
        if record is not None:
            yield ChangedObject(name=path, path=path.removeprefix("~"), records={path: record})


async def _is_unsent(histories: Histories, path: str) -> bool:
    return path.startswith(f"{FOLDER}/") and not histories.is_deleted(path)


async def _merge_unsent(merge: Merge) -> None:
    unsent = records.decoded(Obligation, merge.changed[merge.name])
    serving = await records.find(merge.serving, merge.name, Obligation)
    adopted = None if unsent is None else adopt_obligation(unsent, serving)
    if adopted is not None and merge.propose(Step.ADOPT, f"{adopted.description} must be removed"):
        put_obligation(merge.serving, merge.name.removeprefix(f"{FOLDER}/"), adopted)


UNSENT_OBLIGATIONS = MergeRule(
    kind="obligation",
    owned=(f"{FOLDER}/",),
    split=_split_unsent,
    merge=_merge_unsent,
    protects=_is_unsent,
    copies_unprotected=True,
    after_restore=False,
)
"""Re-applies an obligation even if the mount's other changes conflict. A cancellation is copied with those changes."""
