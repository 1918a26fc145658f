"""Decides where a write runs, and retries it across a leader change for clients that do not retry safely.

HTTP clients send no id, so the node that receives the request generates one at the moment the request turns out to
write; plain reads pay nothing. After OutcomeUnknown, or as soon as another node leads while a forwarded write is
pending, it waits for a read barrier and looks for the record in its own state. If there is one, it returns the response
without authorizing the request again: the id is secret, the caller is still waiting for the first attempt, and that
attempt may have used up the token. Otherwise it sends the write again.

Actions get no id, because their records do not survive a leader change. A response that would make its batch too large
is replaced by a marker in the record; the retry then reports that the response was lost. A `renew-self` that consumes
no token use or MFA code records nothing, which saves about a tenth of its cost: the retry renews again.

A follower forwards a write that it does not evaluate once, with the remaining timeout. It retries with jittered backoff
until the deadline, but only after NotLeader, NoLeader and Unavailable (these exact classes), when nothing was appended.
Sealed from the leader is retried for 2 s (`hand_over_s`), because a sealed leader changes nothing and transfers
leadership. So is Unavailable that the leader itself raised (`rejected_by`), so that the client of a secondary without
its primary gets the reason instead of a timeout. Other errors, such as AuditFailed and a fence's, go to the client at
once. If no leader is known, the response is NoLeader immediately. A forwarded request that reaches a non-leader gets
NotLeader with the leader's id and is never forwarded again.
"""

import asyncio
import contextlib
import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field

from msgspec.structs import replace

from holdfast.cluster.raft.consensus import Role
from holdfast.core.pipeline import idempotency
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.allowlist import may_issue_certificate
from holdfast.core.pipeline.call import Call, CallKind, HandOver, Limits, MainProcess
from holdfast.core.pipeline.intake import Intake
from holdfast.core.pipeline.leader_link import LeaderLink
from holdfast.core.pipeline.remote import RemoteWritePath
from holdfast.core.pipeline.shield import Shield
from holdfast.core.pipeline.write_path import WritePath, rejection_error
from holdfast.core.request import Request, RequestId, Response
from holdfast.proto.errors import (
    CONCLUSIVE,
    FENCED,
    Fatal,
    HoldfastError,
    NamespaceLocked,
    NoLeader,
    NotLeader,
    OutcomeUnknown,
    PermissionDenied,
    Sealed,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.transaction import Transaction

UNKNOWN_OUTCOMES_MAX = 3
"""The maximum number of attempts of one write that may end with an unknown outcome.

More of them indicate a fault that a leader change does not resolve.
"""

_UNDELIVERED = (NotLeader, NoLeader, Unavailable)
"""Errors (these exact classes) after which a forwarded request was certainly not appended and may be retried."""

_IS_AUDITED = "is-audited"
"""The cache name of whether an audit device is enabled. Without one, a write saves the cost of its own task."""

_REJECTED_BY = "rejected_by"
"""The error detail that distinguishes the leader's own Unavailable from a request that never reached the leader."""


@dataclass(eq=False, repr=False)
class Dispatcher:
    """Runs a write on the leader's path or the remote path, or else passes it on. main: given in a worker process."""

    intake: Intake
    admission: Admission
    local: WritePath
    remote: RemoteWritePath
    link: LeaderLink
    main: MainProcess | None
    shield: Shield
    limits: Limits
    _client: bytes = b""
    """The prefix of this node's request ids. Never logged or returned, so no client can fetch a recorded response."""
    _sequence: Iterator[int] = field(default_factory=itertools.count)
    _writes: int = 0
    """The number of writes in flight."""

    def as_write(self, call: Call) -> Call:
        """Return the call that `write` takes: with a request id if this node retries it, and without `as_stored`,
        because the response may be stored or forwarded."""
        request = call.request
        request_id = call.request.request_id
        own_id = request_id is None and request.node_retries
        if own_id:
            self._client = self._client or self.intake.runtime.random_bytes(idempotency.CLIENT_BYTES)
            request_id = RequestId(self._client, next(self._sequence))
        return replace(call, request=replace(request, request_id=request_id, as_stored=False), own_id=own_id)

    async def write(self, call: Call, begun: Transaction | None = None) -> Response:
        """Commit a write. begun: a transaction to continue, if its reads are still valid."""
        began_s = self.intake.runtime.monotonic()
        call.is_occasional = not self.intake.committer.writers.record_writer(call.request, began_s)
        self._writes += 1
        try:
            return await self._attempt(call, begun)
        except HandOver:  # the main process generates its own request id
            request = replace(call.request, request_id=None) if call.own_id else call.request
            return await self.hand_over(replace(call, request=request))
        except OutcomeUnknown as unknown:
            if call.reached_plugin or not call.own_id:
                raise
            return await self._resolve(call, began_s, unknown)
        finally:
            self._writes -= 1

    async def authorize(self, request: Request) -> Response:
        """Have the leader verify a request's MFA codes or start its approval, without running its handler."""
        return await self._attempt(self.intake.accept(request, kind=CallKind.AUTHORIZATION), None)

    async def hand_over(self, call: Call) -> Response:
        """Have the main process serve a request that this worker process has accepted and counted."""
        assert self.main is not None, "only a worker process hands a request over"
        return await self.main.hand_over(replace(call.request, timeout_s=call.deadline.remaining_s()))

    async def _attempt(self, call: Call, begun: Transaction | None) -> Response:
        """Commit here or through the leader. Retry until the deadline as long as nothing was appended."""
        if self.main is not None:
            if not (self.main.accepts_batches and _may_run_remotely(call)) or self._is_forwarding_faster(call):
                raise HandOver
            return await self.commit(call, self.remote, begun)
        node_id = self.intake.node_id
        clock = asyncio.get_running_loop().time
        may_submit = _may_run_remotely(call)
        handed_over_at = clock() + self.limits.hand_over_s
        for attempt in itertools.count():
            if await self.is_leader(call):
                try:
                    return await self.commit(call, self.local, begun)
                except NotLeader:
                    pass
                except Unavailable as error:
                    if call.request.forwarded_by and error.reason == Unavailable.reason:
                        error.details[_REJECTED_BY] = node_id
                    raise
            elif (leader_id := self.intake.consensus.leader_id()) == node_id:
                pass  # just elected
            elif call.request.forwarded_by:
                raise NotLeader("this node is not the leader", details={"leader_id": leader_id})
            elif not leader_id:
                raise NoLeader("no leader is known: an election is in progress or quorum is lost; retry the request")
            elif may_submit and not self._is_forwarding_faster(call) and self.link.can_submit():
                call.is_remote = True
                try:
                    return await self.commit(call, self.remote, begun)
                except HandOver:
                    may_submit = False
                    begun = None
                    handed_over_at = clock() + self.limits.hand_over_s
                    continue
                finally:
                    call.is_remote = False
            else:
                try:
                    return await self.link.forward(leader_id, call)
                except Unavailable as error:
                    if FENCED in error.details:
                        raise
                    if isinstance(error, Sealed) or _REJECTED_BY in error.details:
                        # A sealed leader transfers leadership, and a new leader is fenced until its secondaries have
                        # reported. If the condition lasts, the client needs the leader's reason.
                        if clock() >= handed_over_at:
                            raise
                    elif type(error) not in _UNDELIVERED:
                        raise
            begun = None
            await self.intake.committer.pause(call, attempt)
            self.intake.gate()
        raise AssertionError("unreachable code: the write retry loop ends only by returning or raising")

    def _is_forwarding_faster(self, call: Call) -> bool:
        """Return whether the read barrier before an evaluation here costs more than the leader's evaluation."""
        consensus = self.intake.consensus
        if consensus.has_slower_disk():
            return True
        if consensus.is_far():
            return self._writes <= self.limits.far_writes_max
        if self.main is not None or not call.is_occasional:
            return False
        return self._writes <= self.limits.near_writes_max and not may_issue_certificate(call.request.path)

    async def commit(self, call: Call, path: WritePath, begun: Transaction | None = None) -> Response:
        """Commit a write and audit its outcome. Once an audited write is proposed, its caller cannot cancel it."""
        intake = self.intake
        if (is_audited := intake.committer.cache.value(_IS_AUDITED)) is None:
            txn = intake.committer.transaction()
            is_audited = (await intake.committer.checked(txn, intake.audit.current(txn))).active
            txn.cache_put(_IS_AUDITED, is_audited)
        if not is_audited:
            return await intake.audited(call, path.commit(call, begun))
        return await self.shield.run(lambda: intake.audited(call, path.commit(call, begun)), lambda: call.proposed)

    async def is_leader(self, call: Call) -> bool:
        """Return whether this node is the leader. If so, it has applied everything committed in earlier terms."""
        consensus = self.intake.consensus
        if consensus.stable_position(()) is not None:  # equivalent to status(), at 1% of the cost
            return True
        if consensus.leader_id() != self.intake.node_id:
            return False
        status = consensus.status()
        if status.role is Role.LEADER and not consensus.leader_term():
            await consensus.read_barrier(timeout_s=call.deadline.remaining_s())
        return status.role is Role.LEADER

    async def _resolve(self, first: Call, began_s: float, unknown: OutcomeUnknown) -> Response:
        """Retry a write under this node's request id. Raises `unknown` if no retry could establish the outcome."""
        assert first.request.request_id is not None, "`as_write` has generated one"
        unknown_outcomes = 1
        retries = itertools.count()
        while unknown_outcomes < UNKNOWN_OUTCOMES_MAX:
            try:
                await self.intake.committer.pause(first, next(retries))  # raises Unavailable after the deadline
                age_ms = max(1, round((self.intake.runtime.monotonic() - began_s) * 1000))
                if age_ms > idempotency.RETRY_AGE_MS_MAX:
                    break
                return await self._retry(first, replace(first.request.request_id, age_ms=age_ms))
            except NoLeader:
                continue
            except OutcomeUnknown:
                unknown_outcomes += 1
            except Fatal:
                raise
            except CONCLUSIVE:
                if first.request.path.endswith("token/renew-self"):
                    break  # an earlier attempt may have been applied without a record
                raise
            except HoldfastError:
                break  # this error says nothing about the earlier attempt
        raise unknown

    async def _retry(self, first: Call, request_id: RequestId) -> Response:
        """Return the recorded response of an earlier attempt, or else make another attempt.

        The record is returned without authorizing the request again. The caller is still waiting for the attempt that
        was authorized, and that attempt may have used up or revoked the token."""
        intake = self.intake
        request = replace(first.request, request_id=request_id)
        first.deadline.sent = False
        call = Call(request, first.deadline, first.trail.another(request), is_remote=first.is_remote, own_id=True)
        await intake.until_current(call.deadline)
        recorder = idempotency.Recorder(intake.gate(), request_id, idempotency.fingerprint(request))
        recorded = await intake.consensus.duplicate_of(recorder.key)
        if recorded is None:
            return await (self._attempt(call, None) if self.main is None else self.hand_over(call))

        async def replay() -> Response:
            with contextlib.suppress(Unauthenticated, PermissionDenied, NamespaceLocked, HandOver):
                await intake.committer.current(call, self.admission.authenticate)  # for the audit entries
            call.committed = True
            return await recorder.open(recorded)

        response = await intake.audited(call, replay())
        if response.refusal:
            raise rejection_error(response)
        return response


def _may_run_remotely(call: Call) -> bool:
    """Return False for what only the leader can judge: MFA codes, and a retry, whose record may have been lost."""
    request = call.request
    return call.kind is CallKind.CLIENT and not (request.is_retry or request.mfa)
