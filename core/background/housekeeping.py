"""What the leader does by itself, a bounded piece at a time: it removes what disabled mounts and removed namespaces
kept, and sweeps up tokens that have ended. Every piece is one transaction; whoever leads next goes on."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core import tokens
from holdfast.core.background.garbage_collection import PIECE, GarbageCollector, scopes_after
from holdfast.core.identity.mfa import logins as mfa_logins
from holdfast.core.identity.mfa.logins import PENDING_PREFIX
from holdfast.core.identity.oidc.upkeep import tidy
from holdfast.core.logins import lockout
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.tokens.tidy import page, sweep
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

IDLE_S = 2.0
BUSY_S = 0.05
"""How long the leader rests after a piece, with nothing more to do and with more, in seconds."""

SWEEP_S = 3600.0
"""How often the tokens are swept, in seconds."""

_TIMEOUT_S = 10.0


class _Place(NamedTuple):
    """How far a sweep is: through with all namespaces up to `scope`, and in the next one with the tokens up to
    `after`."""

    scope: str | None
    after: str


_BEGINNING = _Place(None, "")


class Housekeeper:
    """See the module. barrier: the open barrier; raises Sealed. secondary: whether this cluster leaves what it shares
    to another one, and sees to its own records alone."""

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        secondary: Callable[[], bool] = lambda: False,
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._secondary = secondary
        self._runtime = runtime
        self._dropper = GarbageCollector()
        self._term = -1
        self._place = _BEGINNING
        self._swept_for = 0
        self._sweep_due_s = runtime.monotonic()

    async def turn(self) -> float:
        """A step of a LeaderLoop."""
        return BUSY_S if await self.step() else IDLE_S

    async def step(self) -> bool:
        """Do a piece of what is due, on the leader. Returns whether there may be more at once. Raises what stopped it;
        nothing is lost then."""
        term = self._consensus.reign()
        if not term:
            return False
        if term != self._term:  # the leader before may have dropped a mount and swept nothing
            self._term, self._place, self._sweep_due_s = term, _BEGINNING, self._runtime.monotonic()
        txn = self._transaction()
        more = await (self._dropper.step_own(txn) if self._secondary() else self._dropper.step(txn))
        if not await self._committed(txn) or more:
            return True
        if self._place == _BEGINNING:
            dropped = self._dropper.dropped  # tokens, and leases with them, may have ended with an auth method
            if self._runtime.monotonic() < self._sweep_due_s and dropped == self._swept_for:
                return False
            self._swept_for = dropped
        return await self._sweep()

    async def _sweep(self) -> bool:
        """Remove what has ended in a page of the tokens of one namespace, and some of its locks; logins that waited
        in vain for a second factor; and what identity tokens leave."""
        found, txn = self._transaction(), self._transaction()
        scopes = await scopes_after(txn, self._place.scope, 1)
        if not scopes:
            self._place, self._sweep_due_s = _BEGINNING, self._runtime.monotonic() + SWEEP_S
            return False
        [scope], now = scopes, self._runtime.now()
        record = await txn.get(scope.shared(MOUNTS_NAME))
        mounted = frozenset() if record is None else MountTable.decode(record).auth_uuids
        prefix = tokens.tokens_prefix(scope)
        hashes, after = await page(found.view(prefix), self._place.after)
        # Found in a transaction that is thrown away: tokens that live and are in use must not conflict with this.
        ended = await sweep(found.view(prefix), hashes, now, mounted=mounted)
        await sweep(txn.view(prefix), ended, now, mounted=mounted)
        locks = await lockout.sweep(txn.view(lockout.lockout_prefix(scope)), now, limit=PIECE)
        codes = await tidy(txn, scope, now, self._runtime.random_bytes, limit=PIECE, shared=not self._secondary())
        logins = await mfa_logins.sweep(txn.view(PENDING_PREFIX), now, limit=PIECE) if scope.is_root else 0
        if await self._committed(txn):
            through = not after and max(locks, logins, codes) < PIECE
            self._place = _Place(scope.path if through else self._place.scope, after)
        return True

    def _transaction(self) -> Transaction:
        return Transaction(self._consensus, self._barrier())

    async def _committed(self, txn: Transaction) -> bool:
        if not txn.writes:
            return True
        return not isinstance(await self._consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S), Conflicted)
