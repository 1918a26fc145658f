"""Revokes leases: the engine is called, and its storage changes commit together with the removal of the lease.

If an engine touches only its view, many leases are revoked in one transaction; a lease that fails is rolled back and
retried individually afterwards. Other engines may revoke a batch in one call and report a result per lease.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import NamedTuple, Protocol

import msgspec
import structlog

from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.leases import expiration, store
from holdfast.core.leases.engine_calls import EngineFailed, LeaseHooks, Postponed
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.leases.obligations import abandon, lease_hooks
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.times import TRIES_MAX, overdue, retry_at
from holdfast.core.plugin import Engine, StorageView
from holdfast.core.plugin.helpers.due_index import AGAIN_S
from holdfast.core.scheduling.throttle import throttle
from holdfast.proto.errors import Fatal, HoldfastError, Inconsistent, InvalidArgument, Sealed
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import MAX_BATCH_BYTES
from holdfast.storage.inconsistency import (
    TornRead,
    checked,
)
from holdfast.storage.transaction import Transaction

ROOM_BYTES = MAX_BATCH_BYTES // 2
"""The bytes after which a revocation transaction takes on no further lease."""

PROPOSE_S = 10.0
"""The timeout of the leader's own writes, in seconds."""

_CONFLICTS_MAX = 8
_CONFLICTS_MAX_TOGETHER = 3

log = structlog.stdlib.get_logger(__name__)


class Outcomes(Protocol):
    """Receives the outcomes of revocations."""

    def lease_revoked(self, outcome: str) -> None:
        """Count a revocation attempt: "revoked", "failed", "irrevocable" or "forced"."""
        ...


class _Outcome(NamedTuple):
    """The result of one revocation attempt. outcome: a value for `Outcomes.lease_revoked`."""

    outcome: str
    engine: str = ""
    problem: str = ""
    tries: int = 0


_REVOKED = _Outcome("revoked")


class Revoker:
    """Revokes leases and records failures. barrier: returns the open barrier; raises Sealed. engines: by type."""

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        engines: Mapping[str, Engine],
        methods: Mapping[str, Engine],
        runtime: Runtime,
        outcomes: Outcomes,
        check_side_effects: Callable[[], None],
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._hooks = LeaseHooks(lease_hooks(engines, methods), runtime.random_bytes, check_side_effects)
        self._runtime = runtime
        self._outcomes = outcomes

    def batchable(self, entry: LeaseEntry) -> bool:
        """Return whether the leases of this entry's mount can be revoked in batches."""
        return self._hooks.in_view(entry) or self._hooks.many(entry)

    def is_external(self, entry: LeaseEntry) -> bool:
        """Return whether revoking a lease may change an external system."""
        return not self._hooks.in_view(entry)

    async def revoke_leases(self, ids: Sequence[str]) -> None:
        """Revoke and delete leases, or record the failure. Raises the errors of the write; it is safe to retry.

        ids: leases of one mount; more than one only if `batchable` allows it.
        """
        if len(ids) > 1:
            with suppress(Inconsistent, TornRead):  # alone, only the affected leases fail
                ids = await self._revoke_batch(ids)
        for lease_id in ids:
            with suppress(Inconsistent):  # the lease itself cannot be read, and stays marked
                await self._revoke_one(lease_id)

    async def _revoke_many(self, txn: Transaction, entries: Sequence[LeaseEntry], now: datetime) -> Sequence[_Outcome]:
        """Revoke leases in one engine call and write the results to the transaction. Return the outcomes to report."""
        view, before = txn.view(LEASES_PREFIX), txn.savepoint()
        outcomes: Mapping[str, EngineFailed | None]
        try:
            outcomes = await self._checked(txn, self._hooks.revoke_many(txn, entries, now))
        except EngineFailed as failure:
            txn.roll_back(before)
            outcomes = dict.fromkeys((entry.id for entry in entries), failure)
        report = list[_Outcome]()
        for position, entry in enumerate(entries, 1):
            await throttle(position)
            if entry.id not in outcomes:
                continue
            failed = outcomes[entry.id]
            if failed is None:
                finish_revocation(view, entry, now)
                report.append(_REVOKED)
            else:
                report.append(self._note_failure(txn, entry, str(failed), now))
        return report

    async def _revoke_batch(self, ids: Sequence[str]) -> Sequence[str]:
        """Revoke a batch and return the IDs to retry individually.

        Leases that do not fit stay marked for a later scan.
        """
        for _ in range(_CONFLICTS_MAX_TOGETHER):
            txn, now = self._transaction(), self._runtime.now()
            view = txn.view(LEASES_PREFIX)
            failed, report, batch = list[str](), list[_Outcome](), list[LeaseEntry]()
            for position, lease_id in enumerate(ids, 1):
                if txn.written_bytes >= ROOM_BYTES:
                    break
                await throttle(position)
                entry = await self._checked(txn, _load_if_due(view, lease_id, now))
                if entry is None:
                    continue
                if self._hooks.many(entry):
                    batch.append(entry)
                    continue
                before = txn.savepoint()
                try:
                    await self._checked(txn, self._hooks.revoke(txn, entry, now))
                    finish_revocation(view, entry, now)
                except Sealed, Fatal:
                    raise
                except Exception:  # noqa: BLE001  (of the engine, or no room for it: what it is shows when tried alone)
                    txn.roll_back(before)
                    failed.append(lease_id)
                    continue
                report.append(_REVOKED)
            if batch:
                report.extend(await self._revoke_many(txn, batch, now))
            try:
                committed = await self._commit(txn)
            except InvalidArgument:
                break  # the batch is too large
            if committed:
                self._report(report)
                return failed
        return ids

    async def _revoke_one(self, lease_id: str) -> None:
        for _ in range(_CONFLICTS_MAX):
            txn, now = self._transaction(), self._runtime.now()
            view = txn.view(LEASES_PREFIX)
            entry = await self._checked(txn, _load_if_due(view, lease_id, now))
            if entry is None:
                return
            try:
                await self._checked(txn, self._hooks.revoke(txn, entry, now))
                finish_revocation(view, entry, now)
                committed = await self._commit(txn)
            except EngineFailed as failure:
                if isinstance(failure, Postponed) and not entry.force:
                    _postpone(view, entry, now)
                    await self._commit(txn)
                else:
                    await self._commit_failure(lease_id, str(failure))
                return
            except TornRead:
                continue
            except (InvalidArgument, Inconsistent) as rejected:  # too large for a batch; an unusable record
                await self._commit_failure(lease_id, rejected.reason)
                return
            except HoldfastError:
                raise
            except Exception as error:  # noqa: BLE001  (a fault of ours is a failure like any other, and tried as often)
                await self._commit_failure(lease_id, type(error).__name__)
                return
            if committed:
                self._report([_REVOKED])
                return
        await self._commit_failure(lease_id, "Conflict")

    async def _commit_failure(self, lease_id: str, problem: str) -> None:
        for _ in range(_CONFLICTS_MAX):
            txn, now = self._transaction(), self._runtime.now()
            view = txn.view(LEASES_PREFIX)
            entry = await self._checked(txn, _load_if_due(view, lease_id, now))
            if entry is None:
                return
            report = self._note_failure(txn, entry, problem, now)
            if await self._commit(txn):
                self._report([report])
                return

    def _note_failure(self, txn: Transaction, entry: LeaseEntry, problem: str, now: datetime) -> _Outcome:
        """Record a failed revocation: schedule a retry or, if forced, delete it."""
        view = txn.view(LEASES_PREFIX)
        jitter = int.from_bytes(self._runtime.random_bytes(2), "big") / 2**16
        again = retry_at(now, entry.tries + 1, jitter)
        after = expiration.failed(entry, problem, tries_max=TRIES_MAX, again=again)
        if entry.force:
            abandon(txn, entry)
            store.remove(view, entry)
            return _Outcome("forced", entry.mount_type, problem, after.tries)
        store.change(view, entry, after)
        outcome = "irrevocable" if after.tries == TRIES_MAX else "failed"
        return _Outcome(outcome, entry.mount_type, problem, after.tries)

    def _report(self, outcomes: Iterable[_Outcome]) -> None:
        """Count and log committed outcomes. Leases that failed together with the same error share one log line."""
        for report, count in Counter(outcomes).items():
            for _ in range(count):
                self._outcomes.lease_revoked(report.outcome)
            fields = {"engine": report.engine, "problem": report.problem, "tries": report.tries, "leases": count}
            if report.outcome == "forced":
                log.warning("lease_forgotten", **fields)
            elif report.outcome == "irrevocable":
                log.error("lease_irrevocable", **fields)
            elif report.outcome == "failed":
                log.warning("lease_revocation_failed", **fields)

    async def _commit(self, txn: Transaction) -> bool:
        if not txn.writes:
            return True
        return not isinstance(await self._consensus.propose(txn.batch(), timeout_s=PROPOSE_S), Conflicted)

    def _checked[T](self, txn: Transaction, work: Awaitable[T]) -> Awaitable[T]:
        return checked(txn, work, self._runtime.on_inconsistent)

    def _transaction(self) -> Transaction:
        return Transaction(self._consensus, self._barrier())


def _postpone(view: StorageView, entry: LeaseEntry, now: datetime) -> None:
    due = now + timedelta(seconds=AGAIN_S)
    store.change(view, entry, msgspec.structs.replace(entry, state=LeaseState.REVOKING, due=due, tries=0, problem=""))


def finish_revocation(view: StorageView, entry: LeaseEntry, now: datetime) -> None:
    """Delete a revoked lease, or schedule a second revocation if its credential may still be created late.

    That can happen when the call that creates the credential in the external system was never confirmed.
    """
    if entry.unconfirmed_until is None or now >= entry.unconfirmed_until:
        store.remove(view, entry)
    else:
        changes = {"state": LeaseState.REVOKING, "due": entry.unconfirmed_until, "tries": 0, "problem": ""}
        store.change(view, entry, msgspec.structs.replace(entry, **changes))


async def _load_if_due(view: StorageView, lease_id: str, now: datetime) -> LeaseEntry | None:
    """Return a lease if its revocation is due. A first attempt is always due, whatever clock marked the lease."""
    entry = await store.load(view, lease_id)
    if entry is None or entry.state is LeaseState.HELD or (entry.tries and not overdue(entry.due, now)):
        return None
    return entry
