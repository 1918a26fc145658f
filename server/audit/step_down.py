"""The step-down of a leader that cannot audit, and would therefore reject every write in the cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from itertools import compress

import structlog

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit.devices import TEST_S, AuditDevices
from holdfast.proto.errors import HoldfastError, Unimplemented
from holdfast.server.members.forwarding import call_member
from holdfast.server.process.limits import TRANSFER_TIMEOUT_S
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

STEP_DOWN_EVERY_S = 10.0
"""Seconds between leadership transfer attempts by a leader that cannot audit."""

CAN_AUDIT_CALL = "can-audit"
"""Releases up to 0.3.0 lack this call."""

log = structlog.stdlib.get_logger("holdfast.server.audit")


class StepDown:
    """Finds a successor that can audit, and tells other leaders whether this node can."""

    def __init__(
        self,
        *,
        devices: AuditDevices,
        consensus: Consensus,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        calls: PeerCalls,
        other_members: Callable[[], list[str]],
    ) -> None:
        self._devices = devices
        self._consensus = consensus
        self._barrier = barrier
        self._runtime = runtime
        self._calls = calls
        self._other_members = other_members
        self._due_s = float("-inf")
        serve_member(calls, CAN_AUDIT_CALL, self._serve_can_audit, runtime.on_fatal)

    def claim_attempt(self) -> bool:
        """Return whether this node leads and an attempt is due. If so, the interval until the next one starts."""
        if not self._consensus.leads() or self._runtime.monotonic() < self._due_s:
            return False
        self._due_s = self._runtime.monotonic() + STEP_DOWN_EVERY_S
        return True

    async def run(self) -> None:
        """Transfer the leadership to a member that can audit.

        If none can, the leader stays: each leader change discards the key shares that were submitted for a recovery.
        """
        others = self._other_members()
        reason = "no other member can audit"
        for node_id in compress(others, await asyncio.gather(*map(self._member_can_audit, others))):
            if not await self._current_devices_failed():
                log.info("audit_step_down_cancelled", reason="the audit devices have changed")
                self._due_s = float("-inf")  # the next outage must not wait for the interval
                return
            try:
                successor = await self._consensus.transfer_leadership(node_id, timeout_s=TRANSFER_TIMEOUT_S)
            except HoldfastError as error:
                reason = error.reason
            else:
                log.error("leader_cannot_audit", handed_leadership_to=successor)
                return
        log.error("leader_cannot_audit", not_handed_on=reason)

    async def _current_devices_failed(self) -> bool:
        """Return whether the current devices have had an outage. Those that started a step-down may have been replaced.

        The barrier makes this node see any device table that the other members have tested.
        """
        with suppress(HoldfastError):  # without the table, judge by the devices that are open
            await self._consensus.read_barrier(timeout_s=TEST_S)
            await self._devices.current(Transaction(self._consensus, self._barrier()))
        return self._devices.had_outage

    async def _member_can_audit(self, node_id: str) -> bool:
        try:
            return bool(await call_member(self._calls, node_id, CAN_AUDIT_CALL, b"", timeout_s=TEST_S))
        except HoldfastError as error:
            return isinstance(error, Unimplemented)  # an earlier release cannot tell, and is given the chance

    async def _serve_can_audit(self, _caller: str, _payload: bytes) -> bytes:
        await self._consensus.read_barrier(timeout_s=TEST_S)  # an outdated table may lack the device that has failed
        txn = Transaction(self._consensus, self._barrier())
        return b"yes" if await self._devices.can_record(txn) else b""
