"""Decides whether this node serves clients, by running the request pipeline's own checks."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple

import structlog

from holdfast.cluster import beat
from holdfast.cluster.changes import IdlePause
from holdfast.core.assembly import Guards
from holdfast.core.pipeline.probe import Probe
from holdfast.gateways.common.health import READY_STATES, SERVING_STATES, HealthState
from holdfast.proto.errors import Inconsistent, NoSpace, Unavailable
from holdfast.server.service.reasons import Reason

EVERY_S = 1.0
"""The pause between two probes."""

RETRY_S = 0.1
"""The pause after a failed read barrier, which has already waited for a leader."""

FIRST_PROBE_WAIT_S = 1.0
"""How long a status request waits for the first probes after an unseal."""

log = structlog.stdlib.get_logger(__name__)


class Service(NamedTuple):
    """What a node does for clients."""

    state: HealthState
    reason: Reason | None = None
    """None if the node knows of no obstacle to reads or writes."""

    @property
    def ready(self) -> bool:
        """Whether the node does what its role requires."""
        return self.state in READY_STATES

    @property
    def reason_code(self) -> str:
        """The reason as responses and messages carry it: empty if there is none."""
        return "" if self.reason is None else self.reason.value


class RepeatedProbe:
    """The latest result of a check that must wait. `step` and `rest` run in a LeaderLoop on every node.

    check: returns a reason, or None if it passed. pause_s, retry_s: the pause after it passed, or failed.
    """

    def __init__(
        self,
        check: Callable[[], Awaitable[Reason | None]],
        on_change: Callable[[], None],
        *,
        pause_s: float,
        retry_s: float,
    ) -> None:
        self._check = check
        self._on_change = on_change
        self._pause_s = pause_s
        self._retry_s = retry_s
        self._restarted = asyncio.Event()
        self.has_result = asyncio.Event()
        self.reason: Reason | None = Reason.STARTING

    def restart(self) -> None:
        """Discard the result, and check again at once."""
        self.reason = Reason.STARTING
        self.has_result.clear()
        self._restarted.set()

    async def step(self) -> float:
        """Run the check. If it raises, for example Overloaded, the previous result stands."""
        self._restarted.clear()
        reason = await self._check()
        if not self._restarted.is_set():
            self.has_result.set()
            if reason != self.reason:
                self.reason = reason
                self._on_change()
        return self._retry_s if reason else self._pause_s

    async def rest(self, pause_s: float) -> None:
        """Sleep until the next check is due."""
        with suppress(TimeoutError):
            async with asyncio.timeout(beat.until_beat_s(pause_s)):
                await self._restarted.wait()


class ServiceMonitor:
    """Summarizes this node's service. It needs no traffic, so a node that load balancers avoid notices its recovery.

    state: returns the health state that follows from the seal, the leader and the cluster's role.
    guards: those of the request pipeline.
    confirm_audit_outage: returns whether no audit device accepts entries.
    reaches_leader: returns whether a follower's calls to the leader succeed.
    on_change: called when a probe's result has changed.
    """

    def __init__(
        self,
        *,
        state: Callable[[], HealthState],
        probe: Probe,
        guards: Guards,
        confirm_audit_outage: Callable[[], Awaitable[bool]],
        reaches_leader: Callable[[], bool],
        on_change: Callable[[], None],
    ) -> None:
        self._state = state
        self._probe = probe
        self._guards = guards
        self._confirm_audit_outage = confirm_audit_outage
        self._reaches_leader = reaches_leader
        self._on_change = on_change
        self._admission = RepeatedProbe(
            self._check_admission, self._changed, pause_s=IdlePause(EVERY_S), retry_s=EVERY_S
        )
        self._barrier = RepeatedProbe(self._check_barrier, self._changed, pause_s=EVERY_S, retry_s=RETRY_S)
        self.probes = {"admission probe": self._admission, "read barrier probe": self._barrier}

    def summarize(self) -> Service:
        """Return the node's service, with its most fundamental obstacle."""
        state = self._state()
        if state not in SERVING_STATES:
            return Service(state, Reason(state))
        if reason := self._check_reads():
            return Service(HealthState.UNAVAILABLE, reason)
        if state is HealthState.ACTIVE:
            return Service(state, self._check_writes())
        return Service(state, None if self._reaches_leader() else Reason.LEADER_UNREACHABLE)

    def restart(self) -> None:
        """Report the node as not ready until it has been probed again. Call this when it is unsealed."""
        for probe in self.probes.values():
            probe.restart()

    async def settle(self) -> None:
        """Wait briefly for the first probes, so that a working node is ready when its unseal returns."""
        if self.summarize().reason == Reason.STARTING:
            with suppress(TimeoutError):
                async with asyncio.timeout(FIRST_PROBE_WAIT_S):
                    for probe in self.probes.values():
                        await probe.has_result.wait()

    def _check_reads(self) -> Reason | None:
        return self._check_role() or self._admission.reason or self._barrier.reason

    def _check_role(self) -> Reason | None:
        try:
            self._guards.check_initialized()
        except Unavailable:
            return Reason.INITIALIZING
        try:
            if (check := self._guards.role().check_serving) is not None:
                check()
        except Unavailable:
            return Reason.SYNCING
        return None

    def _check_writes(self) -> Reason | None:
        try:
            self._guards.check_disk_space()
            self._guards.check_fence()
        except NoSpace:
            return Reason.DISK_LOW
        except Unavailable:
            return Reason.FENCED
        primary = self._guards.role().primary
        if primary is None:
            return None
        if not primary.reachable:
            return Reason.PRIMARY_UNREACHABLE
        return None if primary.accepts_writes else Reason.PRIMARY_REJECTS

    async def _check_barrier(self) -> Reason | None:
        if self._state() in (HealthState.UNINITIALIZED, HealthState.SEALED, HealthState.DR_SECONDARY):
            return None
        try:
            await self._probe.catch_up()
        except Unavailable:
            return Reason.CATCHING_UP
        return None

    async def _check_admission(self) -> Reason | None:
        if not self._should_admit():
            return None
        try:
            await self._probe.admit()
        except Inconsistent:
            return Reason.INCONSISTENT
        except Unavailable as error:
            if not self._should_admit():
                return None
            if self._admission.reason != Reason.REJECTING:
                log.error("requests_rejected", error=error.message)
            return Reason.REJECTING
        return Reason.AUDIT_FAILED if await self._confirm_audit_outage() else None

    def _should_admit(self) -> bool:
        """Return False for an obstacle that `summarize` sees directly, so that no probe's result outlasts it."""
        return self._state() in (*SERVING_STATES, HealthState.NO_LEADER) and not self._check_role()

    def _changed(self) -> None:
        service = self.summarize()
        is_probed = service.state in (*SERVING_STATES, HealthState.UNAVAILABLE)
        if is_probed and service.reason is not Reason.STARTING:
            (log.info if service.ready else log.warning)("readiness", ready=service.ready, reason=service.reason_code)
        self._on_change()
