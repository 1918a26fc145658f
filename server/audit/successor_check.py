"""Has an impaired leader's possible successors try their audit devices, whose failure an idle node does not notice.

A member whose entry is rejected reports that like any other outage, so the ranking passes over it. A leader that cannot
audit needs more than that, and `fitness.py` tests the members for it.
"""

import asyncio
import math
from collections.abc import Callable, Sequence
from contextlib import suppress

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.fitness import Impairment
from holdfast.cluster.runtime import Runtime
from holdfast.common.tasks import BackgroundTasks
from holdfast.core.audit.broker import DEVICE_DEADLINE_S
from holdfast.core.audit.devices import AuditDevices
from holdfast.proto.errors import HoldfastError
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

CALL = "try-audit"

INTERVAL_S = 10.0
_TIMEOUT_S = DEVICE_DEADLINE_S + 1


class SuccessorCheck:
    """Passes the state of the clock and the disk space on to consensus, and answers other leaders' checks."""

    def __init__(
        self,
        *,
        devices: AuditDevices,
        consensus: Consensus,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        calls: PeerCalls,
    ) -> None:
        self._devices = devices
        self._consensus = consensus
        self._barrier = barrier
        self._runtime = runtime
        self._calls = calls
        self._impairments: dict[Impairment, bool] = {}
        self._due_s = -math.inf
        self._is_checking = False
        self._is_stopped = False
        self._tasks = BackgroundTasks()
        serve_member(calls, CALL, self._serve, runtime.on_fatal)

    def set_impaired(self, impairment: Impairment, *, is_impaired: bool) -> None:
        """Like `Consensus.set_impaired`, but on a leader only after any check that is due.

        Call it every second, also without a change: that is when a slow disk, which consensus measures, is noticed.
        """
        self._impairments[impairment] = is_impaired
        if self._is_checking or self._is_stopped:
            return
        now_s = self._runtime.monotonic()
        if now_s >= self._due_s and self._consensus.leads() and (voters := self._list_fitter_voters()):
            self._due_s = now_s + INTERVAL_S
            self._is_checking = True
            self._tasks.spawn(self._check(voters))
        else:
            self._report()

    async def stop(self) -> None:
        """Cancel the check, and report nothing further."""
        self._is_stopped = True
        await self._tasks.cancel_all()

    def _list_fitter_voters(self) -> list[str]:
        status = self._consensus.status()
        own = {impairment for impairment, is_impaired in self._impairments.items() if is_impaired}
        if status.slow_disk:
            own.add(Impairment.DISK_SLOW)
        return [
            peer.member.node_id
            for peer in status.peers
            if peer.member.voter and peer.connected and not peer.leader and sum(peer.impairments) < sum(own)
        ]

    async def _check(self, voters: Sequence[str]) -> None:
        try:
            await asyncio.gather(*map(self._ask, voters))
        finally:
            self._is_checking = False
        self._report()

    async def _ask(self, node_id: str) -> None:
        with suppress(HoldfastError):  # the member's fitness report has the result
            await self._calls.call(node_id, CALL, b"", timeout_s=_TIMEOUT_S)

    def _report(self) -> None:
        for impairment, is_impaired in self._impairments.items():
            self._consensus.set_impaired(impairment, is_impaired=is_impaired)

    async def _serve(self, _caller: str, _payload: bytes) -> bytes:
        await self._devices.current(Transaction(self._consensus, self._barrier()))
        await self._devices.event("audit_device_test", {})
        return b""
