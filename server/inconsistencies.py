"""Collects the inconsistent records that this node's processes meet, and has the leader store reports of them."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress

import msgspec
import structlog
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Applied, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.inconsistencies import reports
from holdfast.proto.errors import Conflict, Unavailable
from holdfast.server.members.forwarding import call_member
from holdfast.storage.barrier import Barrier
from holdfast.storage.decoding import decode_message
from holdfast.storage.inconsistency import Inconsistency
from holdfast.storage.transaction import Transaction

_CALL = "core.inconsistency"

EVERY_S = 2.0

LOG_EVERY_S = 60.0
"""The minimum time between two log events about the same record."""

_TIMEOUT_S = 5.0

log = structlog.stdlib.get_logger(__name__)


class Inconsistencies(Collector):
    """Logs, stores and counts inconsistent records.

    barrier: returns the unsealed barrier, or raises Sealed.
    may_write: returns False while replication replaces this cluster's local records.
    """

    def __init__(
        self,
        consensus: Consensus,
        calls: PeerCalls,
        barrier: Callable[[], Barrier],
        may_write: Callable[[], bool],
        runtime: Runtime,
    ) -> None:
        self._consensus = consensus
        self._calls = calls
        self._barrier = barrier
        self._may_write = may_write
        self._runtime = runtime
        self._unsent: dict[str, Inconsistency] = {}
        self._stored: frozenset[str] = frozenset()
        self._logged: set[tuple[str, str]] = set()
        self._logged_until_s = float("-inf")
        serve_member(calls, _CALL, self._serve, runtime.on_fatal)

    def report(self, found: Inconsistency) -> None:
        """Note a record for the next step. This is `Runtime.on_inconsistent`."""
        with suppress(Unavailable):  # a sealed node retains no names
            id_ = reports.id_of(self._transaction(), found) if found.path else ""
            if id_ and len(self._unsent) < reports.REPORTS_MAX:
                self._unsent[id_] = found
            self._log(id_, found.problem)

    def on_sealed(self, _reason: str) -> None:
        """Drop the decrypted names."""
        self._clear()

    def _clear(self) -> None:
        self._unsent.clear()
        self._stored = frozenset()

    async def step(self) -> float:
        """Send the new reports to the leader, and count the stored ones. This is a LeaderLoop step for every node."""
        if not self._may_write():
            self._clear()
            return IdlePause(EVERY_S)
        self._stored = frozenset(await self._transaction().list(reports.PREFIX, limit=reports.REPORTS_MAX))
        if self._stored and self._consensus.leader_term():
            await self._commit(reports.remove_ended)
        await self._flush()
        return EVERY_S if self._stored or self._unsent else IdlePause(EVERY_S)

    def count_unsent(self) -> int:
        """Return the number of reports that wait for the next step."""
        return len(self._unsent)

    async def _flush(self) -> None:
        """Have the leader store this node's new reports."""
        for id_ in list(self._unsent):
            found = self._unsent.get(id_)
            if found is None or not await found.persists(self._transaction()) or await self._send(found):
                self._unsent.pop(id_, None)

    def collect(self) -> Iterator[Metric]:
        """Yield the gauge of inconsistent records."""
        yield GaugeMetricFamily(
            "holdfast_inconsistent_records",
            "Stored records that were found missing or undecodable, and are not repaired yet.",
            value=len({*self._stored, *self._unsent}),
        )

    async def _send(self, found: Inconsistency) -> bool:
        """Return whether a leader has accepted a report."""
        payload = msgspec.msgpack.encode(found)
        if self._consensus.leads():
            await self._serve("", payload)
            return True
        if leader_id := self._consensus.leader_id():
            await call_member(self._calls, leader_id, _CALL, payload, timeout_s=_TIMEOUT_S)
            return True
        return False

    async def _serve(self, _caller: str, payload: bytes) -> bytes:
        found = decode_message(payload, Inconsistency, "a report of an inconsistent record")
        await self._commit(lambda txn: reports.add(txn, found))
        return b""

    async def _commit(self, change: Callable[[Transaction], Awaitable[None]]) -> None:
        txn = self._transaction()
        await change(txn)
        if txn.writes and not isinstance(await self._consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S), Applied):
            raise Conflict("a reported record changed at the same time: retry")

    def _log(self, id_: str, problem: str) -> None:
        if self._runtime.monotonic() >= self._logged_until_s:
            self._logged.clear()
            self._logged_until_s = self._runtime.monotonic() + LOG_EVERY_S
        if (id_, problem) not in self._logged and len(self._logged) < reports.REPORTS_MAX:
            self._logged.add((id_, problem))
            log.error("inconsistent_record", id=id_, problem=problem)

    def _transaction(self) -> Transaction:
        return Transaction(self._consensus, self._barrier())
