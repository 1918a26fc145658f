"""Taking leases back: the engine is called, and what it puts into its view and the end of the lease are one write.

Many leases of an engine that acts on nothing but its view end in one transaction. One that fails there is undone, and
tried alone after the others have ended. Other engines may take back many in one call, of which each failure is noted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple, Protocol

import msgspec
import structlog

from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.background.throttle import make_way
from holdfast.core.leases import expiration, store
from holdfast.core.leases.engine_calls import Calling, EngineFailed
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.times import TRIES_MAX, overdue, retry_at
from holdfast.core.plugin import Engine, StorageView
from holdfast.proto.errors import Fatal, HoldfastError, InvalidArgument, Sealed
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import MAX_BATCH_BYTES
from holdfast.storage.transaction import Transaction

ROOM_BYTES = MAX_BATCH_BYTES // 2
"""A transaction that writes as much takes up no further lease."""

PROPOSE_S = 10.0
"""How long a write of the leader's own may take, in seconds."""

_CONFLICTS_MAX = 8
_CONFLICTS_MAX_TOGETHER = 3

log = structlog.stdlib.get_logger(__name__)


class Outcomes(Protocol):
    """Called with how revocations end."""

    def lease_revoked(self, outcome: str) -> None:
        """A revocation was tried: "revoked", "failed", "irrevocable" or "forced"."""
        ...


class _Outcome(NamedTuple):
    """What became of a lease. outcome: as Outcomes have it."""

    outcome: str
    engine: str = ""
    problem: str = ""
    tries: int = 0


_REVOKED = _Outcome("revoked")


class Revoking:
    """See the module. barrier: the open barrier; raises Sealed. engines: by type."""

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        engines: Mapping[str, Engine],
        runtime: Runtime,
        outcomes: Outcomes,
        check_side_effects: Callable[[], None],
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._calling = Calling(engines, runtime.random_bytes, check_side_effects)
        self._runtime = runtime
        self._outcomes = outcomes

    def together(self, entry: LeaseEntry) -> bool:
        """Whether many leases of this one's mount may be taken back in one transaction."""
        return self._calling.in_view(entry) or self._calling.many(entry)

    async def take_back(self, ids: Sequence[str]) -> None:
        """Have the engine take leases back, and forget them; or note that this failed. ids: of one mount; several only
        where `together` says so. Raises what the write raises; all of it may be done again."""
        for lease_id in ids if len(ids) == 1 else await self._together(ids):
            await self._alone(lease_id)

    async def _many(self, txn: Transaction, entries: Sequence[LeaseEntry], now: datetime) -> Sequence[_Outcome]:
        """Have the engine take leases back in one call, and put into the transaction what became of them. Returns what
        is to be said once that is committed."""
        view, before = txn.view(LEASES_PREFIX), txn.savepoint()
        outcomes: Mapping[str, EngineFailed | None]
        try:
            outcomes = await self._calling.revoke_many(txn, entries, now)
        except EngineFailed as failure:
            txn.roll_back(before)
            outcomes = dict.fromkeys((entry.id for entry in entries), failure)
        said = list[_Outcome]()
        for turn, entry in enumerate(entries, 1):
            await make_way(turn)
            if entry.id not in outcomes:
                continue
            failed = outcomes[entry.id]
            if failed is None:
                taken_back(view, entry, now)
                said.append(_REVOKED)
            else:
                said.append(self._note_failure(view, entry, str(failed), now))
        return said

    async def _together(self, ids: Sequence[str]) -> Sequence[str]:
        """Returns those that have to be tried alone. What does not fit stays marked, and is found again."""
        for _ in range(_CONFLICTS_MAX_TOGETHER):
            txn, now = self._transaction(), self._runtime.now()
            view = txn.view(LEASES_PREFIX)
            failed, said, many = list[str](), list[_Outcome](), list[LeaseEntry]()
            for turn, lease_id in enumerate(ids, 1):
                if txn.written_bytes >= ROOM_BYTES:
                    break
                await make_way(turn)
                entry = await _to_take_back(view, lease_id, now)
                if entry is None:
                    continue
                if self._calling.many(entry):
                    many.append(entry)
                    continue
                before = txn.savepoint()
                try:
                    await self._calling.revoke(txn, entry, now)
                    taken_back(view, entry, now)
                except (Sealed, Fatal):
                    raise
                except Exception:  # noqa: BLE001  (of the engine, or no room for it: what it is shows when tried alone)
                    txn.roll_back(before)
                    failed.append(lease_id)
                    continue
                said.append(_REVOKED)
            if many:
                said.extend(await self._many(txn, many, now))
            try:
                committed = await self._committed(txn)
            except InvalidArgument:
                break  # they read or write too much together
            if committed:
                self._say(said)
                return failed
        return ids

    async def _alone(self, lease_id: str) -> None:
        for _ in range(_CONFLICTS_MAX):
            txn, now = self._transaction(), self._runtime.now()
            view = txn.view(LEASES_PREFIX)
            entry = await _to_take_back(view, lease_id, now)
            if entry is None:
                return
            try:
                await self._calling.revoke(txn, entry, now)
                taken_back(view, entry, now)
                committed = await self._committed(txn)
            except EngineFailed as failure:
                await self._failed(lease_id, str(failure))
                return
            except InvalidArgument as refused:  # what the engine reads or writes does not fit into a batch
                await self._failed(lease_id, refused.reason)
                return
            except HoldfastError:
                raise
            except Exception as error:  # noqa: BLE001  (a fault of ours is a failure like any other, and tried as often)
                await self._failed(lease_id, type(error).__name__)
                return
            if committed:
                self._say([_REVOKED])
                return
        await self._failed(lease_id, "Conflict")

    async def _failed(self, lease_id: str, problem: str) -> None:
        for _ in range(_CONFLICTS_MAX):
            txn, now = self._transaction(), self._runtime.now()
            view = txn.view(LEASES_PREFIX)
            entry = await _to_take_back(view, lease_id, now)
            if entry is None:
                return
            said = self._note_failure(view, entry, problem, now)
            if await self._committed(txn):
                self._say([said])
                return

    def _note_failure(self, view: StorageView, entry: LeaseEntry, problem: str, now: datetime) -> _Outcome:
        """Put into the view that a lease could not be taken back: it is tried again, given up or, by force,
        forgotten."""
        share = int.from_bytes(self._runtime.random_bytes(2), "big") / 2**16
        again = retry_at(now, entry.tries + 1, share)
        after = expiration.failed(entry, problem, tries_max=TRIES_MAX, again=again)
        if entry.force:
            store.remove(view, entry)
            return _Outcome("forced", entry.mount_type, problem, after.tries)
        store.change(view, entry, after)
        outcome = "irrevocable" if after.state is LeaseState.IRREVOCABLE else "failed"
        return _Outcome(outcome, entry.mount_type, problem, after.tries)

    def _say(self, outcomes: Iterable[_Outcome]) -> None:
        """Count and log what is committed. Leases that failed together with one problem are one line."""
        for said, count in Counter(outcomes).items():
            for _ in range(count):
                self._outcomes.lease_revoked(said.outcome)
            facts = {"engine": said.engine, "problem": said.problem, "tries": said.tries, "leases": count}
            if said.outcome == "forced":
                log.warning("lease_forgotten", **facts)
            elif said.outcome == "irrevocable":
                log.error("lease_irrevocable", **facts)
            elif said.outcome == "failed":
                log.warning("lease_revocation_failed", **facts)

    async def _committed(self, txn: Transaction) -> bool:
        if not txn.writes:
            return True
        return not isinstance(await self._consensus.propose(txn.batch(), timeout_s=PROPOSE_S), Conflicted)

    def _transaction(self) -> Transaction:
        return Transaction(self._consensus, self._barrier())


def taken_back(view: StorageView, entry: LeaseEntry, now: datetime) -> None:
    """Forget a lease; or keep it until its act cannot take effect any more, to be taken back once more then."""
    if entry.acting_until is None or now >= entry.acting_until:
        store.remove(view, entry)
    else:
        later = {"state": LeaseState.REVOKING, "due": entry.acting_until, "tries": 0, "problem": ""}
        store.change(view, entry, msgspec.structs.replace(entry, **later))


async def _to_take_back(view: StorageView, lease_id: str, now: datetime) -> LeaseEntry | None:
    """A lease, if it is to be taken back by now. One never tried is, whatever the clock said that marked it."""
    entry = await store.load(view, lease_id)
    if entry is None or entry.state is not LeaseState.REVOKING or (entry.tries and not overdue(entry.due, now)):
        return None
    return entry
