"""A wrapper around the consensus module that records metrics."""

from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any

from holdfast.cluster.raft.consensus import (
    Applied,
    Consensus,
    ConsensusStatus,
    Contact,
    Listener,
    Member,
    Outcome,
    RoleListener,
)
from holdfast.cluster.raft.fitness import Impairment
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import HoldfastError
from holdfast.server.clock.sync import ClockSync
from holdfast.server.telemetry.metrics import Metrics
from holdfast.storage.batch import Batch, Record


class InstrumentedConsensus(Consensus):
    """Delegates to `inner`, counts proposals by outcome, and times proposals and read barriers.

    clocks: delays reads and the leader's work until the cluster's time is known.
    """

    def __init__(
        self,
        inner: Consensus,
        metrics: Metrics,
        runtime: Runtime,
        clocks: ClockSync | None = None,
    ) -> None:
        self._inner = inner
        self._metrics = metrics
        self._runtime = runtime
        self.check: Callable[[Batch], None] | None = None
        """Called with each batch that this node proposes. Raises to reject the proposal."""
        self.check_read: Callable[[bytes], None] | None = None
        """Called with each key or prefix that is read; raises if it cannot be served."""
        self._clocks = clocks
        self._has_time: Callable[[], bool] = (lambda: True) if clocks is None else clocks.has_time
        self.propose_remotely: Callable[..., Coroutine[Any, Any, Outcome]] | None = None
        """If set, replaces the consensus module's `propose`, for writes that involve another cluster."""
        self.find_duplicate: Callable[[bytes], Coroutine[Any, Any, bytes | None]] | None = None
        """If set, replaces the lookup of a retried request's recorded response while this cluster replicates."""

    async def propose(
        self, batch: Batch, *, timeout_s: float, stable_at: int | None = None, may_wait: bool = False
    ) -> Outcome:
        if self.check is not None:
            self.check(batch)
        started = self._runtime.monotonic()
        label = "ERROR"
        outcome = None
        try:
            propose = self.propose_remotely or self._inner.propose
            outcome = await propose(batch, timeout_s=timeout_s, stable_at=stable_at, may_wait=may_wait)
            label = type(outcome).__name__.upper()
            return outcome
        except HoldfastError as error:
            label = error.reason
            raise
        finally:
            self._metrics.proposal_done(
                label, self._runtime.monotonic() - started, is_applied=isinstance(outcome, Applied)
            )

    def stable_position(self, keys: Iterable[bytes]) -> int | None:
        if self.propose_remotely is not None or not self._has_time():
            return None
        return self._inner.stable_position(keys)

    def current(self) -> bool:
        return self._inner.current() and self._has_time()

    def is_member(self) -> bool:
        return self._inner.is_member()

    def leader_id(self) -> str:
        return self._inner.leader_id()

    def is_far(self) -> bool:
        return self._inner.is_far()

    def has_slower_disk(self) -> bool:
        return self._inner.has_slower_disk()

    def leads(self) -> bool:
        return self._inner.leads()

    def leader_term(self) -> int:
        return self._inner.leader_term() if self._has_time() else 0

    def contact(self) -> Contact:
        return self._inner.contact()

    def confirm_contact(self) -> None:
        self._inner.confirm_contact()

    def is_outdated(self) -> bool:
        return self._inner.is_outdated()

    def doubt_members(self) -> None:
        self._inner.doubt_members()

    def set_abandoned(self, *, is_abandoned: bool) -> None:
        self._inner.set_abandoned(is_abandoned=is_abandoned)

    def overdue(self) -> bool:
        return self._inner.overdue()

    async def read_barrier(self, *, timeout_s: float) -> int:
        started = self._runtime.monotonic()
        index = await self._inner.read_barrier(timeout_s=timeout_s)
        took_s = self._runtime.monotonic() - started
        self._metrics.read_barrier_done(took_s)
        if self._clocks is not None:
            await self._clocks.wait_until_set(timeout_s - took_s)
        return index

    def get(self, key: bytes) -> Coroutine[Any, Any, Record | None]:
        if self.check_read is not None:
            self.check_read(key)
        return self._inner.get(key)  # not awaited here, to save a coroutine on every record read

    def values(self, keys: Sequence[bytes]) -> Coroutine[Any, Any, list[bytes | None]]:
        if self.check_read is not None:
            for key in keys:
                self.check_read(key)
        return self._inner.values(keys)

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[tuple[bytes, bool, bool]]:
        if self.check_read is not None:
            self.check_read(prefix)
        return await self._inner.children(prefix, after, limit)

    async def scan(self, after: bytes, limit: int) -> list[tuple[bytes, Record]]:
        return await self._inner.scan(after, limit)

    async def duplicate_of(self, request_key: bytes) -> bytes | None:
        return await (self.find_duplicate or self._inner.duplicate_of)(request_key)

    def subscribe(self, listener: Listener) -> Callable[[], None]:
        return self._inner.subscribe(listener)

    def on_role_change(self, listener: RoleListener) -> Callable[[], None]:
        return self._inner.on_role_change(listener)

    def status(self) -> ConsensusStatus:
        return self._inner.status()

    def set_eligible(self, *, eligible: bool) -> None:
        self._inner.set_eligible(eligible=eligible)

    def set_impaired(self, impairment: Impairment, *, is_impaired: bool) -> None:
        self._inner.set_impaired(impairment, is_impaired=is_impaired)

    def low_on_disk(self) -> frozenset[str]:
        return self._inner.low_on_disk()

    async def transfer_leadership(self, target: str = "", *, timeout_s: float) -> str:
        started = self._runtime.monotonic()
        successor = await self._inner.transfer_leadership(target, timeout_s=timeout_s)
        self._metrics.process.step_downs.observe(self._runtime.monotonic() - started)
        return successor

    async def add_member(self, member: Member, *, timeout_s: float) -> int:
        return await self._inner.add_member(member, timeout_s=timeout_s)

    async def remove_member(self, node_id: str, *, force: bool = False, timeout_s: float) -> int:
        return await self._inner.remove_member(node_id, force=force, timeout_s=timeout_s)
