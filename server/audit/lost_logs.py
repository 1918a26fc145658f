"""The leader's job that keeps the record of `core/audit_search/lost_logs.py` current."""

from collections.abc import Callable

import msgspec

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core import versions
from holdfast.core.audit_search.lost_logs import PATH, Loss, LostLogs, Serving
from holdfast.core.audit_search.messages import GapReason, format_time
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

_FIRST_RELEASE = (0, 10)
"""The first release that writes the record."""

_PAUSE_S, _TIMEOUT_S = 1.0, 10.0


class LostLogsRecorder:
    """Writes the record when those who serve have changed. barrier: returns the unsealed barrier, or raises Sealed."""

    def __init__(
        self, serving: Callable[[], Serving], consensus: Consensus, barrier: Callable[[], Barrier], runtime: Runtime
    ) -> None:
        self._serving = serving
        self._consensus = consensus
        self._barrier = barrier
        self._runtime = runtime

    async def step(self) -> float:
        """Compare the record with the present. This is a LeaderLoop step."""
        if self._consensus.leader_term():
            txn = Transaction(self._consensus, self._barrier())
            stored, serving = LostLogs.decode(await txn.get(PATH)), self._serving()
            if stored is None or stored.serving != serving:
                now = format_time(self._runtime.now())
                record = stored.advance(serving, now) if stored else await self._begin(txn, serving, now)
                txn.put(PATH, msgspec.msgpack.encode(record))
                await self._consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S)
        return IdlePause(_PAUSE_S)

    async def _begin(self, txn: Transaction, serving: Serving, now: str) -> LostLogs:
        """Return the first record. Only a new cluster is known to have lost nothing."""
        if self._consensus.status().restored_index:
            return LostLogs(serving=serving, losses=(Loss(reason=GapReason.RESTORED, time=now),))
        if await versions.has_led_before(txn.view(versions.PREFIX), _FIRST_RELEASE):
            return LostLogs(serving=serving, losses=(Loss(reason=GapReason.NOT_RECORDED, time=now),))
        return LostLogs(serving=serving)
