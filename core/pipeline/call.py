"""What the stages pass on (`Call`, `Target`, `Admitted`, `Evaluated`), and the limits of the request path."""

import enum
from collections.abc import Awaitable, Callable, Hashable
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from holdfast.cluster.raft.consensus import Outcome
from holdfast.core.audit import AuditTrail
from holdfast.core.deadline import Deadline
from holdfast.core.mounts.router import MatchedPath, Route
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind
from holdfast.core.namespaces import NamespacePath
from holdfast.core.pipeline.idempotency import fingerprint
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.side_effects import SideEffectContext
from holdfast.core.policy.acl import Decision
from holdfast.core.policy.conditions import Factor
from holdfast.core.quotas.lease_counts import LeaseReservation
from holdfast.core.request import Operation, Request, Response, SideEffect
from holdfast.core.scheduling.worker_pool import Memo
from holdfast.core.tokens import NOBODY, AuthenticatedToken
from holdfast.proto.errors import HoldfastError
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

_STORING = (Operation.CREATE, Operation.UPDATE, Operation.PATCH)


class Forwarder(Protocol):
    """Sends a request to another node's core, and returns its response or raises its error.

    Raises Unavailable (that exact class) if it was certainly not delivered, and OutcomeUnknown if it may have been.
    """

    async def forward(self, leader_id: str, request: Request) -> Response:
        """Call `Core.handle` for a write."""

    async def forward_read(self, leader_id: str, request: Request) -> Response | None:
        """Call `Core.read_for_follower`."""

    async def forward_action(self, leader_id: str, request: Request) -> Response:
        """Call `Core.handle` for a node operation."""

    async def forward_authorization(self, leader_id: str, request: Request) -> Response:
        """Call `Core.authorize`."""


class HandOver(Exception):
    """Raised outside the leader's main process, to pass on a request that has changed nothing yet."""


class MainProcess(Protocol):
    """The main process of the node, as the core of a worker process uses it."""

    accepts_batches: bool
    """Whether `submit` is likely to accept a batch. Like `is_secondary`, this is only a hint."""
    is_secondary: bool

    async def hand_over(self, request: Request) -> Response:
        """Call `Core.handle_for_worker` in the main process."""
        ...

    async def submit(self, submission: bytes, timeout_s: float, *, is_retried: bool) -> Outcome:
        """Call `LeaderLink.submit` in the main process."""
        ...


@dataclass(frozen=True)
class Limits:
    """Limits of the request path.

    unshared_max: up to this many concurrent requests take no slot, which saves finding their tenants.
    slots: further concurrent requests. The sum is below the limit on calls to the leader, which operators need too.
    slot_waiters_max: requests that wait for a slot.
    contended_max: writes that queue at contended records.
    writes_max: concurrent writes that hold or wait for an object lock.
    waiters_max: writes that wait for the same object.
    attempts_max: evaluations of a request that keeps conflicting.
    near_writes_max: a near follower forwards occasional writes while at most this many writes are in flight.
    far_writes_max: a far follower forwards writes while fewer are in flight. It evaluates further ones itself, so that
        a burst does not queue for the leader's CPU.
    forwarded_reads_max: concurrent reads that a follower with a slow disk forwards. Further ones wait for the disk.
    hand_over_s: how long a follower retries a write that a sealed or unavailable leader rejects.
    pause_s_min, pause_s_max: the initial and the maximum backoff between attempts.
    """

    unshared_max: int = 64
    slots: int = 896
    slot_waiters_max: int = 2048
    contended_max: int = 8192
    writes_max: int = 4096
    waiters_max: int = 512
    attempts_max: int = 16
    near_writes_max: int = 8
    far_writes_max: int = 32
    forwarded_reads_max: int = 512
    hand_over_s: float = 2.0
    pause_s_min: float = 0.002
    pause_s_max: float = 0.2

    def new_write_locks(self, limit_name: str = "write_locks") -> KeyedLocks:
        """Return a set of locks at which writes queue within these limits."""
        return KeyedLocks(waiters_max=self.waiters_max, total_max=self.writes_max, limit_name=limit_name)


class Target(Redacted, frozen=True):
    """Where a request leads, in the state that one transaction sees."""

    call: Call
    txn: Transaction
    namespace_path: NamespacePath
    match: MatchedPath | HoldfastError
    """The matched path, or the routing error to report once the caller is authorized."""
    vault_mode: bool
    is_guarded: bool = False
    """Network rules apply to the request."""
    moved_from: Scope | None = None
    """The namespace that the client named, if the request is served in that of a credential instead."""


class Admitted(Redacted, frozen=True):
    """An authenticated, routed and authorized request."""

    target: Target
    token: AuthenticatedToken
    route: Route
    context: HandlerContext
    is_filtered: bool = False
    """A policy hides entries of the request's list."""
    awaits: tuple[Factor, ...] = ()
    """The approvals for which the request is stored instead of run."""

    @property
    def is_public(self) -> bool:
        """Whether the path requires no token."""
        return self.token is NOBODY

    @property
    def stores(self) -> bool:
        """Whether the request adds data to a secrets engine or to the token's cubbyhole."""
        spec = self.route.path_spec
        mount = self.route.mount
        own = spec.own or self.route.spec.delegates or (mount is not None and mount.kind is Kind.SECRET)
        return own and not self.route.spec.frees and self.context.operation in _STORING


class Intent(Redacted, frozen=True):
    """A request's pending external side effect.

    lease: the id of the lease that the response requests, if any.
    context: passed to the side effect.
    wrap: wraps the final response, if wrapping was requested.
    """

    side_effect: SideEffect
    admitted: Admitted
    lease: str
    context: SideEffectContext
    wrap: Callable[[Transaction, Response], Awaitable[Response]] | None = None


class Evaluated(NamedTuple):
    """The result of one evaluation of a write."""

    response: Response
    intent: Intent | None = None
    """The side effect to run after the commit."""
    lease_name: str = ""
    """The random name of the lease that the evaluation registered."""
    needs_entry: bool = True
    """False for a login that issues a batch token and changes nothing, which needs no log entry."""
    decided_s: float = 0.0
    """For a remote evaluation, the Unix time at which it checked tokens and credentials for expiry."""
    for_plugin: Admitted | None = None
    """The request that a binary plugin runs after the commit."""
    is_repeatable: bool = False
    """Running the write again is as good as replaying its response, so none is recorded for a retry."""
    passes_fence: bool = False
    """A fenced primary allows it: it revokes a token or, without an entry, authenticates a single request."""


class CallKind(enum.Enum):
    """The operation that accepted a request."""

    CLIENT = enum.auto()
    HANDED_OVER = enum.auto()
    """A worker process, or a failed attempt to forward a read, has applied the rate limits."""
    FORWARDED_READ = enum.auto()
    """A read that must not become a write, because the follower that sent it may serve it again."""
    INTERNAL = enum.auto()
    """The server's own write, which has no token (`Core.serve_unauthenticated`)."""
    AUTHORIZATION = enum.auto()
    """Only verifies MFA codes or starts an approval, without running the handler."""
    STREAM = enum.auto()
    """Is not a write, so it raises NeedsAuthorization if it lacks the MFA proof or approval that a policy requires."""
    DELEGATED = enum.auto()
    """A step of another request, or a dry run. It is checked like a stream, and its decision is not cached."""


class Call(msgspec.Struct, eq=False):
    """An accepted request. Its mutable fields record what must outlast an evaluation, even one that raises."""

    request: Final[Request]
    deadline: Final[Deadline]
    trail: Final[AuditTrail]
    kind: Final[CallKind] = CallKind.CLIENT
    is_remote: bool = False
    """The request is being evaluated outside the leader's main process, where `HandOver` passes it on."""
    own_id: Final[bool] = False
    """This node generated the request id, so no client will retry with it."""
    approval: Final[Any] = None
    """The MFA proof or approval that the request has obtained, or None."""
    route: Route | None = None
    """The route that the request was last resolved to."""
    is_occasional: bool = False
    """The write does not closely follow another of its writer (`sequential_writers.py`)."""
    network_rule_counted: bool = False
    counted_steps: dict[int, set[Hashable]] | None = None
    """The rate limit buckets that have counted each object of a delegating handler."""
    proposed: bool = False
    """A batch of this request was proposed, so it may take effect."""
    committed: bool = False
    reached_plugin: bool = False
    """A binary plugin has received the request, so it must not be retried."""
    memo: Memo | None = None
    """The results of the handler's expensive computations."""
    decisions: list[Decision] | None = None
    """While set, collects the policy decisions of the request and its subrequests."""
    wrapping_token: AuthenticatedToken | None = None
    """The token of the approved request that this one unwraps."""
    confirm_codes: Callable[[Transaction], Awaitable[None]] | None = None
    """Set once its MFA codes were found correct: the change to commit before an error reveals that."""

    def __repr__(self) -> str:
        return f"<Call {self.kind.name}>"

    def guess(self) -> bytes:
        """Return a key that identifies a login attempt, so that a retry is not counted as another failure.

        The key differs for every password. It is empty for a request without an id.
        """
        request_id = self.request.request_id
        if request_id is None:
            return b""
        return request_id.client + request_id.sequence.to_bytes(8, "big") + fingerprint(self.request)


@dataclass(slots=True, eq=False, repr=False)
class Write:
    """What the evaluations of one write share."""

    call: Call
    reservation: LeaseReservation | None = None
    """The write's reservation under lease count quotas."""
    side_effect_slots: ExitStack | None = None
    """Releases the slots that the write holds for its side effect."""
    caught_up: bool = False
    """This performance secondary has caught up with its primary since the request arrived."""
    reauthorized: bool = False
    """A follower or worker has evaluated it again, because its authorization aged during an external call."""
    use_claim: bytes = b""
    """On a performance secondary, the marker with which the write reserved one use of its token."""
    approval_claim: bytes = b""
    """The same for the approval that it unwraps. Empty if an earlier attempt made the reservation."""
