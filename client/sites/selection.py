"""Decides from the nodes' health which addresses to avoid. It does no I/O; the checkers send the probes."""

import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from holdfast.client.calls.call import Call, Service
from holdfast.client.retry import Effect, RetryPolicy, RetrySession
from holdfast.client.session import Attempt, CallSession, ClientState
from holdfast.client.transport.grpc_errors import Failure
from holdfast.proto.errors import Unavailable
from holdfast.proto.v1 import sys_pb2 as pb

CHECK_EVERY_S = 10.0
"""How long the verdict on an address is used."""

UNREPLICATED_EVERY_S = 300.0
"""The same for a cluster that does not replicate."""

SECONDARY_EVERY_S = 1.0
"""The same for a DR secondary, which may be promoted into a drill at any time."""

HEALTH: Call[pb.HealthResponse] = Service("SysService", pb).call("Health", lambda it: it, Effect.READ, pinned=True)

_OPERATOR_PATHS = tuple(
    f"sys/{name}"
    for name in (
        "drill",
        "health",
        "recovery",
        "replication",
        "seal",
        "service-status",
        "step-down",
        "storage",
        "unseal",
    )
)
"""These concern the cluster that was addressed: a demotion must not move to the new primary."""


class Probe(CallSession):
    """One health check of one address, without credentials or retries."""

    def __init__(self, state: ClientState, address: str, now: float, timeout_s: float) -> None:
        policy = RetryPolicy(max_retries=0)
        retries = RetrySession(policy, [address], Effect.READ, now=now, timeout_s=timeout_s, uniform=min)
        super().__init__(state, HEALTH, retries, "")
        self.timeout: Failure | None = None
        """Set if the node did not respond. It takes the place of the attempt, so that a call does not wait twice."""

    def attempt(self, now: float) -> Attempt:
        return super().attempt(now)._replace(metadata=())

    def skip(self, now: float, failure: Failure) -> float:
        if failure.timed_out:
            self.timeout = replace(failure, may_have_applied=False)
        return super().skip(now, failure)


class _Verdict(NamedTuple):
    expires_s: float = -math.inf
    objection: str = ""
    """Why the address is avoided; empty if it is not."""


class SiteSelection:
    """A client's verdict on each of its addresses. Threads share it without a lock: a race only repeats a probe."""

    def __init__(self, state: ClientState, clock: Callable[[], float]) -> None:
        self._state = state
        self._clock = clock
        self._verdicts = dict.fromkeys(state.config.targets, _Verdict())
        self._production: set[str] = set()
        """The addresses that were a primary, and in no drill, when they last responded."""

    def needs_check(self, call: Call[Any], address: str) -> bool:
        """Return False if a call may be sent to an address right away."""
        verdict = self._verdicts[address]
        return (bool(verdict.objection) or self._clock() >= verdict.expires_s) and _follows_failover(call)

    def _is_due(self, address: str) -> bool:
        return self._clock() >= self._verdicts[address].expires_s

    def _begin(self, attempt: Attempt) -> Probe:
        """Return the probe of an attempt's address. Concurrent calls keep using a verdict that has just expired."""
        now = self._clock()
        verdict = self._verdicts[attempt.address]
        if now < verdict.expires_s + CHECK_EVERY_S:
            self._verdicts[attempt.address] = verdict._replace(expires_s=now + self._state.config.attempt_timeout_s)
        return Probe(self._state, attempt.address, now, attempt.timeout_s)

    def _plan_comparison(self, attempt: Attempt, own: pb.HealthResponse | None, began_s: float) -> dict[str, Probe]:
        """Return the probes of the other addresses, if a node's health gives reason to look for another site."""
        if own is None or not (own.drill or own.primary.may_be_replaced):
            return {}
        now = self._clock()
        config = self._state.config
        timeout_s = min(config.attempt_timeout_s, config.timeout_s / 2, began_s + attempt.timeout_s - now)
        return {
            other: Probe(self._state, other, now, timeout_s) for other in self._verdicts if other != attempt.address
        }

    def _judge(
        self, address: str, own: pb.HealthResponse | None, others: Mapping[str, pb.HealthResponse | None]
    ) -> None:
        """Store the verdict on an address. None stands for a probe that failed."""
        if own is None:
            self._verdicts[address] = self._verdicts[address]._replace(expires_s=self._clock() + CHECK_EVERY_S)
            return
        objection = ""
        for other, health in {**others, address: own}.items():
            if health is None:
                continue
            if health.primary.epochs and not health.drill:
                self._production.add(other)
            else:
                self._production.discard(other)
            if _replaces(health, own):
                objection = f"{address} was replaced as the primary by {other}: check that site, and demote this one."
        if own.drill and self._production:
            objection = f"{address} is in a drill: restore the primary, or give the client only the drill's addresses."
        self._verdicts[address] = _Verdict(self._clock() + _lifetime_s(own), objection)

    def _find_obstacle(self, address: str) -> Failure | None:
        if objection := self._verdicts[address].objection:
            return Failure(Unavailable(objection, details={"address": address}), may_have_applied=False)
        return None


def _follows_failover(call: Call[Any]) -> bool:
    if call.pinned:
        return False
    if call.method.startswith("/holdfast.v1.LogicalService/"):
        return not getattr(call.request, "path", "").startswith(_OPERATOR_PATHS)
    return call.method.startswith("/holdfast.v1.KvService/")


def _replaces(other: pb.HealthResponse, own: pb.HealthResponse) -> bool:
    """Return whether another node is an unsealed production primary whose epochs continue those of `own`."""
    if other.drill or other.state == pb.HealthResponse.STATE_SEALED or not own.primary.epochs:
        return False
    # A performance secondary is the primary of its own DR secondaries, and may share epochs with the top primary.
    if other.replication_performance_mode != own.replication_performance_mode:
        return False
    return own.primary.epochs[-1] in other.primary.epochs[:-1]


def _lifetime_s(health: pb.HealthResponse) -> float:
    if health.replication_dr_mode == "secondary":
        return SECONDARY_EVERY_S
    modes = {health.replication_dr_mode, health.replication_performance_mode}
    return UNREPLICATED_EVERY_S if modes <= {"", "disabled"} and not health.drill else CHECK_EVERY_S
