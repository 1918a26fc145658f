"""The state of a request in flight, its authorization result, and the limits of the request path."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Protocol

import msgspec

from holdfast.cluster.raft.consensus import Outcome
from holdfast.core.audit import AuditTrail
from holdfast.core.background.worker_pool import Memo, WorkerPool
from holdfast.core.mounts.router import MatchedPath, Route
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import Kind, LockoutConfig, MountTable
from holdfast.core.namespaces import NamespacePath
from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.pipeline.idempotency import Recorder, fingerprint
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.side_effects import ActContext
from holdfast.core.quotas.lease_counts import LeaseReservation
from holdfast.core.request import Act, Operation, Request, Response
from holdfast.core.tokens import AuthenticatedToken
from holdfast.proto.errors import HoldfastError
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Batch
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

_STORING = (Operation.CREATE, Operation.UPDATE, Operation.PATCH)


class Forwarder(Protocol):
    """Forwards requests to another node's core."""

    async def forward(self, leader_id: str, request: Request, *, action: bool = False) -> Response:
        """Send a request to another node and return its response or raise its error.

        Raises Unavailable (that exact class) if the request was certainly not delivered, and OutcomeUnknown if it may
        have been. action: whether the request is an action.
        """
        ...


class HandOver(Exception):
    """Raised in a worker process to pass a request that has changed nothing yet to the node's main process."""


class MainProcess(Protocol):
    """The main process of the node, as the core of a worker process uses it."""

    @property
    def accepts_batches(self) -> bool:
        """Whether `commit` is likely to accept a batch. This is only a hint."""
        ...

    def delegates(self, found: MatchedPath, operation: Operation) -> bool:
        """Return whether a worker may run this operation, because it depends on nothing but stored records."""
        ...

    async def handle(self, request: Request) -> Response:
        """Serve a request in the main process. Raises the errors of `Core.handle`."""
        ...

    async def commit(self, batch: Batch, lock_key: str, timeout_s: float) -> Outcome:
        """Call `Core.commit_for_worker` in the main process."""
        ...


@dataclass(frozen=True)
class Limits:
    """Limits of the request path.

    in_flight_max: concurrent requests.
    writes_max: concurrent writes that hold or wait for an object lock.
    waiters_max: writes that wait for the same object.
    attempts_max: evaluations of a request that keeps conflicting.
    hand_over_s: how long a follower retries a write that a sealed or unavailable leader rejects.
    pause_s_min, pause_s_max: the initial and the maximum backoff between attempts.
    """

    in_flight_max: int = 8192
    writes_max: int = 4096
    waiters_max: int = 512
    attempts_max: int = 16
    hand_over_s: float = 2.0
    pause_s_min: float = 0.002
    pause_s_max: float = 0.2


class Admitted(msgspec.Struct, frozen=True):
    """An authenticated, routed and authorized request."""

    known: AuthenticatedToken
    route: Route
    context: HandlerContext

    @property
    def stores(self) -> bool:
        """Whether the request adds data to a secrets engine or to the token's cubbyhole."""
        spec, mount = self.route.path_spec, self.route.mount
        own = spec.own or self.route.spec.delegates or (mount is not None and mount.kind is Kind.SECRET)
        return own and not self.route.spec.frees and self.context.operation in _STORING

    def __repr__(self) -> str:
        return f"<Admitted {self.context!r}>"


class Intent(Redacted, frozen=True):
    """A request's pending external side effect.

    lease: the id of the lease that the response requests, if any.
    context: passed to the side effect.
    wrap: wraps the final response, if wrapping was requested.
    """

    act: Act
    admitted: Admitted
    lease: str
    context: ActContext
    wrap: Callable[[Transaction, Response], Awaitable[Response]] | None = None


_DEFAULT_LOCKOUT = LockoutConfig()


class Call:
    """The mutable state of one request in flight.

    alias: the mount accessor and the name of a login attempt, once known.
    begun: the transaction in which rate limits were looked up, for reuse.
    committed: the write has taken effect.
    found: the matched path or the routing error, from the latest evaluation.
    guarded: network rules apply to the request.
    ignored, mount_type: the ignored parameters and the mount type, reported to a lenient request.
    importing: an import is incomplete, so the request's decision must not be shared with other tokens.
    intent: the side effect to run after the commit, from the latest evaluation.
    lock_key: the name of the written object's lock; empty if the write takes none.
    lockout: the user lockout settings of the mount in `alias`.
    mounts: the namespace's mount table, from the latest evaluation.
    noted: the network rule's result has been counted.
    now: the time of the decision cache lookup.
    open: the matched path requires no token.
    own_id: this node generated the request id, so no client will retry with it.
    place: the request's namespace and the path within it, once resolved.
    refused: the handler rejected the login in the latest evaluation.
    reservation: the request's reservation under lease count quotas.
    settled: the MFA proof or approval that the request has obtained, or None.
    unauthenticated: the request is served by `Core.serve_unauthenticated`.
    """

    __slots__ = (
        "_memo",
        "alias",
        "begun",
        "caught_up",
        "committed",
        "counted_steps",
        "deadline",
        "delegated_to_shared",
        "found",
        "guarded",
        "ignored",
        "importing",
        "intent",
        "lease_name",
        "lock_key",
        "lockout",
        "mount_type",
        "mounts",
        "namespace_path",
        "noted",
        "now",
        "open",
        "own_id",
        "proposed",
        "refused",
        "request",
        "reservation",
        "settled",
        "trail",
        "unauthenticated",
        "use_claim",
        "vault_mode",
        "without_primary",
    )

    def __init__(self, request: Request, deadline: Deadline, trail: AuditTrail) -> None:
        self.request = request
        self.deadline = deadline
        self.trail = trail
        self.committed = False
        self.unauthenticated = False
        self.open = False
        self.own_id = False
        self.proposed = False
        """Whether any batch of this request was proposed, so that it may take effect."""
        self.lease_name = ""
        """The random name of the lease that the last evaluation registered."""
        self.without_primary = False
        """Whether this is a performance secondary whose primary is unreachable."""
        self.caught_up = False
        """Whether this performance secondary has caught up with its primary since the request arrived."""
        self.delegated_to_shared = False
        """Whether a delegating handler has authorized a request to a replicated mount."""
        self.counted_steps: dict[int, set[Hashable]] | None = None
        """The rate limit buckets that have counted each object of a delegating handler, in any evaluation."""
        self.use_claim = b""
        """The marker with which this request reserved one use of its limited-use token; empty if it reserved none."""
        self.vault_mode = False
        """Whether the cluster is in Vault mode, from the latest evaluation."""
        self.noted = False
        self.guarded = False
        self.importing = False
        self.begun: Transaction | None = None
        self.refused = False
        self.settled: Any = None
        self.now: datetime | None = None
        self.namespace_path = NamespacePath(ROOT, request.path)
        self.found: MatchedPath | HoldfastError | None = None
        self.mounts: MountTable | None = None
        self.alias: tuple[str, str] | None = None
        self.lock_key = ""
        self.lockout = _DEFAULT_LOCKOUT
        self.reservation: LeaseReservation | None = None
        self.intent: Intent | None = None
        self.ignored: tuple[str, ...] = ()
        self.mount_type = ""
        self._memo: Memo | None = None

    def compute(self, workers: WorkerPool) -> Memo:
        """Return the runner that memoizes this request's expensive computations."""
        if self._memo is None:
            self._memo = Memo(workers)
        return self._memo

    def recorder(self, barrier: Barrier) -> Recorder | None:
        """Return the object that encodes this request's idempotency record, or None if the request has no id."""
        request = self.request
        return None if request.request_id is None else Recorder(barrier, request.request_id, fingerprint(request))

    def guess(self) -> bytes:
        """Return a key that identifies a login attempt, so that a retry is not counted as another failure.

        The key differs for every password. It is empty for a request without an id.
        """
        request_id = self.request.request_id
        if request_id is None:
            return b""
        return request_id.client + request_id.sequence.to_bytes(8, "big") + fingerprint(self.request)
