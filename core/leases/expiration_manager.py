"""What the leader does about leases by itself: it looks at those that are due, marks what ends with a token or by a
job, and has the engines take back what is marked. Everything is found where it is stored, in the order of time, so that
a new leader loads nothing and goes on where the one before was.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from typing import Protocol

import structlog

from holdfast.cluster.beat import until_beat_s
from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.leases import expiration, revocation_jobs, store, token_prefix_revocation
from holdfast.core.leases.ended_tokens import EndedTokens
from holdfast.core.leases.revocation import PROPOSE_S, Outcomes, Revoking
from holdfast.core.leases.revocation_queue import Waiting
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.times import SLOT_S
from holdfast.core.plugin import Engine
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

TICK_S = 1.0
"""How often the leader looks, in seconds."""

BUSY_S = 0.02
"""How long it rests at least, in seconds."""

BEGIN_S = 0.1
"""How often it begins what the rate allows while it rests, in seconds."""

COUNT_S = 15.0
"""How often leases that wait are counted, in seconds."""

DUE_MAX = 1000
"""How many leases that are due it finds at once. Each search passes over all that were there and have been removed, for
as long as the disk keeps their places."""

GRACE_S = 15.0
"""For how long after a node began to lead unsealed it ends no lease because of time, so that those that could not be
renewed while nobody led can be, in seconds."""

PAUSE_S = 2.0
"""How long revocations rest whose end could not be stored, in seconds."""

GAP_S = 5.0
"""A leader that did not look for so long was not there: its grace begins anew."""

RATE_PER_S = 250
"""How many revocations are begun a second at most, unless a node is configured otherwise."""

_WAITED_FOR = 0.4
"""What a write counts for beside the time in which the event loop is late: reads wait until the leader's own disk has
what the others have committed. So writes of 25 leases are under way for a tenth of the time."""

_MOUNTS = 100
"""Of how many mounts one step finds what is to be taken back; the others follow."""

log = structlog.stdlib.get_logger(__name__)


class Observer(Outcomes, Protocol):
    """What is measured."""

    def leases_waiting(self, *, overdue_s: float, irrevocable: int, waiting: int) -> None:
        """How long the lease that waits longest has been due, in seconds, how many could not be taken back, and how
        many wait for it, as it was counted last."""
        ...


class ExpirationManager:
    """See the module. barrier: the open barrier; raises Sealed. engines: by type. rate_per_s: how many revocations are
    begun a second at most."""

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        engines: Mapping[str, Engine],
        runtime: Runtime,
        observer: Observer,
        grace_s: float = GRACE_S,
        rate_per_s: float = RATE_PER_S,
        check_side_effects: Callable[[], None] = lambda: None,
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._revoking = Revoking(
            consensus,
            barrier=barrier,
            engines=engines,
            runtime=runtime,
            outcomes=observer,
            check_side_effects=check_side_effects,
        )
        self._runtime = runtime
        self._observer = observer
        self._grace_s = grace_s
        self._term = -1
        self._since = self._looked = runtime.monotonic()
        self._ended_tokens = EndedTokens()
        self._job: revocation_jobs.Doing | None = None
        self._waiting = Waiting(rate_per_s, runtime.monotonic())
        self._running: set[asyncio.Task[None]] = set()
        self._after, self._overdue_s = "", 0.0
        self._due = deque[tuple[str, datetime]]()
        self._search_at_s = 0.0
        self._any, self._count, self._counted_s = False, 0, -COUNT_S
        self._found = False
        """Whether the last look at all mounts, or what came before it, found anything."""
        self._marked, self._write_s = 0, 0.0
        self._at: tuple[int, int | None, int] | None = None
        self._done = False
        """Whether there was nothing to do at that moment."""
        self._wake = asyncio.Event()
        self._stopped = False

    async def stop(self) -> None:
        """End the revocations that are under way, and begin no more. May be called again."""
        self._stopped = True
        for task in self._running:
            task.cancel()
        await self.settle()

    async def turn(self) -> float:
        """A step of a LeaderLoop, which rests as `rest` says."""
        self._wake.clear()  # what ends from here on, while it looks or rests, has it look again
        self._marked = 0
        return BUSY_S if await self.step() else TICK_S

    async def step(self) -> bool:
        """Do a piece of what is due, on the leader; revocations that it begins go on by themselves. Returns whether
        there may be more at once. Raises what stopped it; nothing is lost then."""
        if not self._leads():
            return False
        at = self._moment()
        if at != self._at:
            self._at, self._done = at, False
            self._ended_tokens.begin_round()
        if self._done:
            return False
        more = await self._clear_ended_tokens()
        more = await self._work_on_a_job() or more
        more = await self._revoke_tokens() or more
        grace = self._runtime.monotonic() - self._since < self._grace_s
        if not grace:
            more = await self._look() or more
        more = await self._find() or more
        self._begin()
        self._done = self._ended_tokens.all_clear and not (more or grace or self._found or at[1] is None)
        return more

    def _moment(self) -> tuple[int, int | None, int]:
        """The same for as long as nothing is stored and no slot ends: what there is to do is the same then."""
        return self._term, self._consensus.settled(()), int(self._runtime.now().timestamp()) // SLOT_S

    async def settle(self) -> None:
        """Wait for the revocations that are under way."""
        while self._running:
            await asyncio.wait(self._running)

    # --- who leads

    def _leads(self) -> bool:
        """Whether this node leads and holds the keys. Notes since when it does without a gap."""
        term, clock = self._consensus.reign(), self._runtime.monotonic()
        if not term:
            if self._term >= 0:
                self._observer.leases_waiting(overdue_s=0.0, irrevocable=0, waiting=0)
            self._term = -1
            self._waiting.clear()
            return False
        try:
            self._barrier()
        except HoldfastError:
            self._term = -1
            self._waiting.clear()
            raise
        if term != self._term or clock - self._looked > GAP_S:
            self._term, self._since = term, clock
            self._ended_tokens, self._job = EndedTokens(), None
            self._due.clear()
            self._waiting.clear()
            self._after, self._overdue_s = "", 0.0
        self._looked = clock
        return True

    # --- marking

    async def _look(self) -> bool:
        if not self._due:
            view = self._transaction().view(LEASES_PREFIX)
            self._due.extend(await store.due(view, self._runtime.now(), limit=DUE_MAX))
        txn = self._transaction()
        found = [self._due.popleft() for _ in range(min(len(self._due), expiration.PAGE))]
        if found:
            self._any, self._marked = True, self._marked + len(found)
            ended = found[0][1] + timedelta(seconds=SLOT_S)
            self._overdue_s = max(self._overdue_s, (self._runtime.now() - ended).total_seconds())
        await expiration.look(txn, [lease_id for lease_id, _ in found], self._runtime.now())
        return not await self._committed(txn) or len(found) >= expiration.PAGE

    async def _clear_ended_tokens(self) -> bool:
        txn = self._transaction()
        more = await self._ended_tokens.piece(txn, self._runtime.now())
        if not await self._committed(txn):
            return True
        self._ended_tokens.done()
        return more

    async def _work_on_a_job(self) -> bool:
        if self._job is None:
            found = await revocation_jobs.first(self._transaction().view(LEASES_PREFIX))
            if found is None:
                return False
            self._job = revocation_jobs.Doing(*found)
        doing = self._job
        self._job = None  # begun anew unless this piece is committed
        txn = self._transaction()
        more = await doing.piece(txn, self._runtime.now())
        self._marked += expiration.PAGE
        if await self._committed(txn) and more:
            self._job = doing
        return True

    async def _revoke_tokens(self) -> bool:
        txn = self._transaction()
        more = await token_prefix_revocation.piece(txn)
        await self._committed(txn)
        return more

    async def _committed(self, txn: Transaction) -> bool:
        if not txn.writes:
            return True
        began = self._runtime.monotonic()
        outcome = await self._consensus.propose(txn.batch(), timeout_s=PROPOSE_S)
        self._write_s = self._runtime.monotonic() - began
        if self._write_s <= PROPOSE_S:
            # A slow disk is no absence: it must not put off the end of leases for ever.
            self._looked = self._runtime.monotonic()
        return not isinstance(outcome, Conflicted)

    # --- taking back

    async def _find(self) -> bool:
        """Find those that wait longest, of some mounts. Only their ids are kept: each is read again before anything is
        done. Returns whether there are more mounts."""
        clock = self._runtime.monotonic()
        if not self._after and clock < self._search_at_s:
            return False
        pauses_s = set[float]()
        view, now = self._transaction().view(LEASES_PREFIX), self._runtime.now()
        mounts = await view.list("revoke", after=self._after, limit=_MOUNTS)
        for mount in (name.removesuffix("/") for name in mounts):
            room = self._waiting.room(mount)
            found = await store.to_take_back(view, mount, now, limit=max(1, room))
            if not found:
                continue
            self._any = True
            pauses_s.add(0.0 if 0 < room <= len(found) else TICK_S)  # there may be more that there was no room for
            self._overdue_s = max(self._overdue_s, (now - found[0][1]).total_seconds())
            entry = await store.load(view, found[0][0])
            if room and entry is not None:
                ids = [lease_id for lease_id, _ in found]
                self._waiting.add(mount, ids, self._runtime.monotonic(), together=self._revoking.together(entry))
        self._search_at_s = clock + min(pauses_s, default=0.0)
        self._after = mounts[-1].removesuffix("/") if len(mounts) >= _MOUNTS else ""
        if not self._after:
            irrevocable = len(await view.list("irrevocable", limit=1000))
            if not self._any:
                self._count, self._counted_s = 0, -COUNT_S
            elif clock - self._counted_s >= COUNT_S:
                self._count = await store.count_waiting(self._transaction(), now)
                self._counted_s = clock
            self._observer.leases_waiting(overdue_s=self._overdue_s, irrevocable=irrevocable, waiting=self._count)
            self._overdue_s, self._found, self._any = 0.0, self._any, False
        return bool(self._after)

    def _begin(self) -> None:
        """Begin what may be, of those found, while this node leads."""
        if not self._consensus.leads():
            return
        while (chosen := self._waiting.next(self._runtime.monotonic())) is not None:
            self._begin_one(*chosen)

    def _begin_one(self, mount: str, ids: list[str]) -> None:
        task = asyncio.create_task(self._revoke(ids), name="lease-revocation")
        self._running.add(task)
        began_s = self._runtime.monotonic()

        def ended(_: asyncio.Task[None]) -> None:
            self._running.discard(task)
            self._waiting.ended(mount, ids, self._runtime.monotonic() - began_s)
            if not self._stopped:
                self._begin()
            if not self._waiting.queued(mount):
                self._wake.set()

        task.add_done_callback(ended)

    async def _revoke(self, ids: list[str]) -> None:
        try:
            await self._revoking.take_back(ids)
        except Fatal as error:
            self._runtime.on_fatal(error)
        except HoldfastError:
            # Sealed, deposed, overloaded, unknown: they are found again where they are stored. Not at once, since the
            # engine has been asked already.
            self._waiting.clear()
            self._waiting.put_off(ids, self._runtime.monotonic() + PAUSE_S)
        except Exception as error:  # noqa: BLE001  (whatever it is, it must not end the keeper)
            log.error("lease_revocation_failed", engine="", problem=type(error).__name__, tries=0)
            self._waiting.put_off(ids, self._runtime.monotonic() + PAUSE_S)

    # --- running

    async def rest(self, seconds: float) -> None:
        """Until then, or until what was found of a mount has been taken back, begin what the rate allows; and no more
        are marked a second than are taken back."""
        began_s = self._runtime.monotonic()
        ends_s = began_s + until_beat_s(seconds)
        pause_s = min(max(BUSY_S, self._marked / self._waiting.rate_per_s), GAP_S / 2)
        if self._done:  # nothing is to be done: what recurs then wakes the node once
            pause_s = ends_s - began_s
        await asyncio.sleep(pause_s)
        self._waiting.adapt(max(self._runtime.monotonic() - began_s - pause_s, self._write_s * _WAITED_FOR))
        self._write_s = 0.0
        while not self._wake.is_set() and (left_s := ends_s - self._runtime.monotonic()) > 0:
            self._begin()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(left_s, BEGIN_S) if self._waiting.busy else left_s):
                    await self._wake.wait()

    def _transaction(self) -> Transaction:
        return Transaction(self._consensus, self._barrier())
