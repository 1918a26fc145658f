"""What the request path carries and is bounded by: the call under way, what was decided about it, the limits."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Protocol

import msgspec

from holdfast.core.audit import AuditTrail
from holdfast.core.background.worker_pool import Memo, WorkerPool
from holdfast.core.mounts.router import MatchedPath, Route
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import Kind, MountTable
from holdfast.core.namespaces import Place
from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.pipeline.idempotency import Recorder, fingerprint
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.acting import ActContext
from holdfast.core.quotas.lease_counts import LeaseReservation
from holdfast.core.request import Act, Operation, Request, Response
from holdfast.core.tokens import Known
from holdfast.proto.errors import HoldfastError
from holdfast.storage.barrier import Barrier
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

_STORING = (Operation.CREATE, Operation.UPDATE, Operation.PATCH)


class Forwarder(Protocol):
    """The way to another node's core."""

    async def forward(self, leader_id: str, request: Request, *, action: bool = False) -> Response:
        """Have a node handle a request. Raises what it raised; Unavailable itself when the request was certainly not
        delivered; OutcomeUnknown when it may have been. action: whether it is an action."""
        ...


@dataclass(frozen=True)
class Limits:
    """in_flight_max: requests handled at once.
    writes_max: writes among them that hold or wait for an object.
    waiters_max: writes that wait for one object.
    attempts_max: evaluations of a request that keeps conflicting.
    hand_over_s: how long a follower waits for a sealed leader to hand leadership on.
    pause_s_min, pause_s_max: the ceiling of the first and of the longest pause between two attempts.
    """

    in_flight_max: int = 8192
    writes_max: int = 4096
    waiters_max: int = 512
    attempts_max: int = 16
    hand_over_s: float = 2.0
    pause_s_min: float = 0.002
    pause_s_max: float = 0.2


class Admitted(msgspec.Struct, frozen=True):
    """A request whose token is known and whose policies allow it."""

    known: Known
    route: Route
    context: HandlerContext

    @property
    def stores(self) -> bool:
        """Whether it has a secret engine, or the token's cubbyhole, keep more."""
        spec, mount = self.route.path_spec, self.route.mount
        own = spec.own or (mount is not None and mount.kind is Kind.SECRET)
        return own and not self.route.spec.frees and self.context.operation in _STORING

    def __repr__(self) -> str:
        return f"<Admitted {self.context!r}>"


class Intent(Redacted, frozen=True):
    """What a request is to do outside. lease: the id of the lease that its answer asks for, if any. context: what the
    act is given. wrap: keeps the answer wrapped, where that is asked for."""

    act: Act
    admitted: Admitted
    lease: str
    context: ActContext
    wrap: Callable[[Transaction, Response], Awaitable[Response]] | None = None


class Call:
    """One request under way. committed: whether it has taken effect. unauthenticated: served by
    `Core.serve_unauthenticated`. open: whether no token is asked for, as the mount table has it. place: the namespace
    that it belongs to, as far as that is known. guarded: whether network rules have a say in it. begun: the transaction
    in which its rate limits were looked up. found: what serves its path, or why nothing does, as it was evaluated last,
    and mounts: those of its namespace then. alias: the mount's accessor and the name that a login is tried under, once
    that is known. refused: whether its handler refused who asks when it ran last. noted: whether what a network rule
    said of it has been counted. now: when a decision was found for it. reservation: the lease that it is to be given.
    intent: what the request does outside once it is committed, as it was evaluated last.
    settled: what a request that is done now has waited for; None for every other.
    own_id: whether this node generated the request id, so that no client will retry under it.
    ignored, mount_type: what a lenient request learns of members that were left out, and of the mount."""

    __slots__ = (
        "_memo", "alias", "begun", "committed", "deadline", "found", "guarded", "ignored", "intent", "mount_type",
        "mounts", "noted", "now", "open", "own_id", "place", "refused", "request", "reservation", "settled",
        "trail", "unauthenticated",
    )  # fmt: skip

    def __init__(self, request: Request, deadline: Deadline, trail: AuditTrail) -> None:
        self.request = request
        self.deadline = deadline
        self.trail = trail
        self.committed = False
        self.unauthenticated = False
        self.open = False
        self.own_id = False
        self.noted = False
        self.guarded = False
        self.begun: Transaction | None = None
        self.refused = False
        self.settled: Any = None
        self.now: datetime | None = None
        self.place = Place(ROOT, request.path)
        self.found: MatchedPath | HoldfastError | None = None
        self.mounts: MountTable | None = None
        self.alias: tuple[str, str] | None = None
        self.reservation: LeaseReservation | None = None
        self.intent: Intent | None = None
        self.ignored: tuple[str, ...] = ()
        self.mount_type = ""
        self._memo: Memo | None = None

    def compute(self, workers: WorkerPool) -> Memo:
        """The expensive work of this request."""
        if self._memo is None:
            self._memo = Memo(workers)
        return self._memo

    def recorder(self, barrier: Barrier) -> Recorder | None:
        """The record of the request's id; None when it has none."""
        request = self.request
        return None if request.request_id is None else Recorder(barrier, request.request_id, fingerprint(request))

    def guess(self) -> bytes:
        """Names a login that was refused: the same for a request that is sent again, and for no other password. Empty
        for a request without an id."""
        named = self.request.request_id
        if named is None:
            return b""
        return named.client + named.sequence.to_bytes(8, "big") + fingerprint(self.request)
