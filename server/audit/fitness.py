"""Tells consensus who can audit. A leader that cannot would reject every write, so it transfers the leadership.

If no member passes a test, the leader stays: each leader change discards the key shares submitted for a recovery.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress

import structlog

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.fitness import Impairment
from holdfast.cluster.raft.succession import OnAuditTested
from holdfast.cluster.runtime import Runtime
from holdfast.common.tasks import BackgroundTasks
from holdfast.core.audit.devices import TEST_S, AuditDevices
from holdfast.proto.errors import HoldfastError
from holdfast.server.members.forwarding import call_member
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

OUTAGE_S = 5.0
"""How long a rejected entry impairs the node, unless its devices are replaced.

A stored entry does not end that, because a device may accept small test entries and still reject requests. While the
devices fail, the readiness probe's test entries prolong it.
"""

_CHECK_S = 0.5

CAN_AUDIT_CALL = "can-audit"

log = structlog.stdlib.get_logger(__name__)


class AuditFitness:
    """Reports this node's audit outages, tests the members for a leader, and answers other leaders' tests."""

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
        self._outage_s = float("-inf")
        self._is_impaired = False
        self._is_stopped = False
        self._tasks = BackgroundTasks()
        serve_member(calls, CAN_AUDIT_CALL, self._serve_can_audit, runtime.on_fatal)

    def record_outage(self) -> None:
        """Record that no device accepted an entry."""
        self._outage_s = self._runtime.monotonic()
        if not (self._is_impaired or self._is_stopped) and self._update():
            self._tasks.spawn(self._await_recovery())

    def test_members(self, node_ids: Sequence[str], on_tested: OnAuditTested) -> None:
        """Implement `AuditTester`."""
        if not self._is_stopped:
            self._tasks.spawn(self._test_members(node_ids, on_tested))

    async def stop(self) -> None:
        """Cancel the tests, and report nothing further."""
        self._is_stopped = True
        await self._tasks.cancel_all()

    def _update(self) -> bool:
        """Report and return whether the current devices have had a recent outage."""
        self._is_impaired = self._devices.had_outage and self._runtime.monotonic() - self._outage_s < OUTAGE_S
        self._consensus.set_impaired(Impairment.AUDIT_FAILED, is_impaired=self._is_impaired)
        return self._is_impaired

    async def _await_recovery(self) -> None:
        while self._is_impaired and self._update():  # noqa: ASYNC110 - a change of the devices has no event
            await asyncio.sleep(_CHECK_S)

    async def _test_members(self, node_ids: Sequence[str], on_tested: OnAuditTested) -> None:
        was_impaired = self._is_impaired
        results = await asyncio.gather(*map(self._member_can_audit, node_ids))
        if was_impaired and any(results):
            await self._load_current_devices()
            if not self._update():
                log.info("audit_step_down_cancelled", reason="the audit devices have changed or recovered")
                return
        elif was_impaired:
            log.error("leader_cannot_audit", not_handed_on="no other member can audit")
        on_tested(dict(zip(node_ids, results, strict=True)))

    async def _load_current_devices(self) -> None:
        """Adopt any device table that the members have tested. The devices that failed may have been replaced."""
        with suppress(HoldfastError):  # without the table, judge by the devices that are open
            await self._consensus.read_barrier(timeout_s=TEST_S)
            await self._devices.current(Transaction(self._consensus, self._barrier()))

    async def _member_can_audit(self, node_id: str) -> bool:
        try:
            return bool(await call_member(self._calls, node_id, CAN_AUDIT_CALL, b"", timeout_s=TEST_S))
        except HoldfastError:
            return False

    async def _serve_can_audit(self, _caller: str, _payload: bytes) -> bytes:
        await self._consensus.read_barrier(timeout_s=TEST_S)  # an outdated table may lack the device that has failed
        txn = Transaction(self._consensus, self._barrier())
        return b"yes" if await self._devices.can_record(txn) else b""
