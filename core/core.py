"""The one request path. Every front end ends here, and so does a request that another node forwarded.

    gate -> leader (writes) or read barrier (reads) -> token -> policy -> audit -> engine in a transaction
         -> propose (writes) -> audit -> response

Nothing here knows an engine, a wire or a disk. Everything decrypted belongs to one request, but for the mount table.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, TypeVar

import msgspec

from holdfast.cluster.raft.consensus import Role
from holdfast.core import audit, tokens
from holdfast.core.audit import AuditTrail
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import new_mount
from holdfast.core.namespaces.defaults import begin
from holdfast.core.pipeline import request_data
from holdfast.core.pipeline.call import Admitted, Call
from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.pipeline.postprocess import as_lenient
from holdfast.core.pipeline.write_path import run
from holdfast.core.plugin import Caller
from holdfast.core.plugin.times import rfc3339
from holdfast.core.reads.batch import ReadsTogether
from holdfast.core.reads.coalescer import AT_ONCE_MAX
from holdfast.core.request import Consistency, Request, Response
from holdfast.core.tokens.access_keys import Signer, signer_of, signer_with
from holdfast.core.watch.subject import Access, access_of
from holdfast.core.wiring import CoreParts
from holdfast.proto.errors import (
    AuditFailed,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NamespaceLocked,
    NoLeader,
    NotLeader,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.transaction import Transaction

T = TypeVar("T")

_UNDELIVERED = (NotLeader, NoLeader, Unavailable)
"""What a forwarded request comes back with, exactly of these classes, when certainly nothing was appended and a new
try may find the leader."""


class _MustWrite(Exception):
    """A read that cannot be done without a write: its token has a limited number of uses, its answer is to be kept
    wrapped, or its handler writes. It goes the way of a write, on the leader. So does an UPDATE that turns out to be
    none."""


class Core(CoreParts):
    """See the module. Arguments: see CoreParts."""

    async def handle(self, request: Request) -> Response:
        """Serve a request; returns within its timeout plus the deadline of the audit devices.

        Raises any HoldfastError but Fatal as the request's own; Fatal means that the node must stop. A write that
        raises anything but OutcomeUnknown has not taken effect; after OutcomeUnknown it has, or may have, or will, and
        a retry under the same request id takes effect once."""
        if request.authenticate_only:
            await self._authenticate(request)
            return Response()
        if not request.leave and (action := self._router.action(request)) is not None:
            return await self._actions.handle(request, action)
        if request.data and request_data.has_many_values(request):
            request = await self._prepare(request)
        self._check_serving()
        if self._in_flight >= self._limits.in_flight_max:
            raise Overloaded("this node handles as many requests as it may: use another node or back off")
        if not request.leave and self._router.may_read(request):
            try:
                (answer,) = await self.read_all((request,))
            except Unavailable:
                self._accept(request)  # what is malformed is refused as that, whatever state the node is in
                raise
            if isinstance(answer, HoldfastError):
                raise answer
            return answer
        call = self._accept(request)
        if self.check_retry is not None and call.request.request_id is not None and call.request.request_id.age_ms:
            self.check_retry(call.request.request_id.age_ms)
        self._in_flight += 1
        try:
            await self._limit(call)
            return as_lenient(call, await self._write(call))
        finally:
            self._in_flight -= 1

    async def _authenticate(self, request: Request) -> None:
        """Return if the request has a valid token: the request itself follows, and is limited, authorized and audited
        then. Otherwise reject it here, on a follower too, so that the leader never sees it."""
        self._check_serving()
        call = self._accept(request)
        with contextlib.suppress(Unauthenticated):
            await self._committer.current(call, self._admission.recognize)
            return
        await self._limit(call)
        await self._catch_up(call)  # the token may be newer than this node's state

        async def decide(call: Call, txn: Transaction) -> None:
            await self._admission.identify(call, txn)
            try:
                await self._admission.recognize(call, txn)
            except Unauthenticated:  # on a path that needs no token
                raise InvalidArgument(
                    "the body is too large, or has too many values, for a request without a valid token: send less",
                    field="data",
                ) from None

        await self._audited(call, self._committer.current(call, decide))

    async def serve_unauthenticated(self, request: Request) -> Response:
        """Serve a write whose credential is in its data, where the handler of its path checks it: no token and no
        policy stand before it. For the server's own use; it bounds how often unauthenticated clients may ask. On the
        leader only.

        Raises as `handle`, and NotLeader."""
        self._check_serving()
        call = self._accept(request)
        call.unauthenticated = True
        self._gate()
        status = self._consensus.status()
        if status.role is not Role.LEADER:
            raise NotLeader("this node does not lead (any more)", details={"leader_id": status.leader_id})
        if not status.ready:
            await self._consensus.read_barrier(timeout_s=call.deadline.remaining_s())
        return await self._audited(call, self._writes.commit(call))

    def allowed(self, request: Request, *, asks: bool = True) -> AbstractAsyncContextManager[Caller]:
        """Leave for what a front end does itself. See Actions."""
        return self._actions.allowed(request, asks=asks)

    async def access(self, request: Request, *, before: Access | None = None) -> Access:
        """What a read or a list would be about, if it is allowed: for a watch, which reports changes to it. It is
        audited as a read is, unless it was allowed before and still is: then no code is asked for either. Raises as
        `handle`."""
        self._check_serving()
        call = self._accept(request)
        noted = msgspec.structs.replace(request, data={"watch": True})
        call.trail = AuditTrail(self._audit, noted, self._runtime.now, self._node_id)
        if before is None:
            await self._limit(call)
        else:
            call.settled = before.settled
        await self._catch_up(call)

        async def decide(call: Call, txn: Transaction) -> Access:
            known = await self._admission.identify(call, txn)
            if self._admission.takes_a_use(call):
                raise FailedPrecondition("a token with a limited number of uses cannot watch: use one without")
            admitted = await self._admission.route(call, txn, known, stream=True)
            if before is None:
                await call.trail.decision()
            return access_of(admitted, txn, call.settled)

        access = await self._actions.with_leave(
            call, lambda: self._audited(call, self._committer.current(call, decide))
        )
        if before is None:
            await call.trail.outcome(response=Response())
        return access

    async def signer(self, key_id: str, token: str) -> Signer | None:
        """Who signed a request with an access key, or, where a token came with the request, with that; None for a key
        that this node knows nothing of. For a gateway: it checks the signature, and asks with the signer's token."""
        self._gate()
        txn = self._committer.transaction()
        return await (signer_with(txn, token) if token else signer_of(txn, key_id))

    async def create_root_token(self, txn: Transaction) -> str:
        """Have a new root token stored; returns it. For a ceremony of share holders."""
        return await tokens.create_root(
            txn.view(tokens.tokens_prefix(ROOT)), now=self._runtime.now(), random_bytes=self._runtime.random_bytes
        )

    async def bootstrap(self, txn: Transaction) -> str:
        """Make what a new cluster starts with: the mount `secret/`, the token salt, the audit key and a root token.
        Returns the token; it is nowhere else."""
        now = self._runtime.now()
        kv = new_mount(
            engine="kv",
            created=rfc3339(now),
            options={"version": "2"},
            description="versioned secrets",
            random_bytes=self._runtime.random_bytes,
        )
        begin(txn, ROOT, {"secret/": kv}, self._runtime.random_bytes)
        audit.create_key(txn.view(audit.AUDIT_PREFIX), self._runtime.random_bytes)
        return await self.create_root_token(txn)

    # --- reads

    async def read_all(self, requests: Sequence[Request]) -> list[Response | HoldfastError]:
        """Answer reads that came together, on any node, from its own state: each with its answer, or with what `handle`
        would raise. They have one deadline, the first one's. Raises Fatal; Sealed when the node is sealed before they
        are answered; and what a read barrier raises, unless all of them may be stale."""
        if not requests:
            return []
        self._check_serving()
        timeout_s, deadline = requests[0].timeout_s, None
        self._in_flight += len(requests)
        try:
            if not self._consensus.current() and any(one.consistency is not Consistency.STALE for one in requests):
                deadline = Deadline(timeout_s)
                await self._until_current(deadline)
            if len(requests) == 1 and timeout_s > 0 and (answer := await self._in_turn.answer(requests[0])) is not None:
                return [answer]
            answers = await self._read_together(self._together(requests), deadline or Deadline(timeout_s))
        finally:
            self._in_flight -= len(requests)
        self._gate()  # sealed while they were being recorded: then nobody gets them
        return answers

    async def _read_together(self, together: ReadsTogether, deadline: Deadline) -> list[Response | HoldfastError]:
        try:
            left: Sequence[int] = range(len(together.requests))
            if len(left) > 1:  # one by itself has been looked up
                await self._in_a_turn(together, together.answer_again, left, deadline)
                left = [place for place in left if together.answers[place] is None]
            for first in range(0, len(left), AT_ONCE_MAX):
                if first:
                    await asyncio.sleep(0)  # the event loop has other work, too
                places = left[first : first + AT_ONCE_MAX]
                await self._in_a_turn(together, together.repeat, places, deadline)
                for place in places:
                    if together.answers[place] is None:
                        together.answers[place] = await self._read_with_others(place, deadline, together)
        finally:
            together.begin_recording()
        return await together.recorded()

    async def _in_a_turn(
        self,
        together: ReadsTogether,
        answer: Callable[[Sequence[int]], Coroutine[Any, Any, None]],
        places: Sequence[int],
        deadline: Deadline,
    ) -> None:
        """Answer some at once. Each that is not answered is asked for its own outcome afterwards."""
        if await together.begin_turn(self._rate_limiter):
            with contextlib.suppress(TimeoutError):
                await deadline.within(answer(places), self._consensus.overdue, self._alarms)

    async def _read_with_others(
        self, place: int, deadline: Deadline, together: ReadsTogether
    ) -> Response | HoldfastError:
        """The answer to a read, or what it raises. Its outcome is recorded with those of others."""
        try:
            request = together.requests[place]
            # One with an id may become a write, which must not be proposed after the id's time.
            call = self._accept(request, deadline if request.request_id is None else None)
            await self._limit(call)
            try:
                response = await self._in_time(call, self._committer.current(call, self._answer, call.begun))
            except asyncio.CancelledError:
                call.trail.abandoned()
                raise
            except _MustWrite:
                call.begun = None  # in which it was answered as a read
                return as_lenient(call, await self._write(call))
            except (AuditFailed, NotLeader):
                raise  # not an outcome: another node will decide, or nothing can be recorded
            except HoldfastError as error:
                together.record(place, call.trail, call.trail.lines_of_outcome(error=error))
                raise
            together.record(place, call.trail, call.trail.lines_of_outcome(response=response))
            return as_lenient(call, response)
        except Fatal:
            raise
        except HoldfastError as error:
            return error

    async def _answer(self, call: Call, txn: Transaction) -> Response:
        if call.request.operation.writes:
            admitted = await self._admission.again_unless_other(call, txn) or await self._admit_read(call, txn)
            if not admitted.route.spec.reads:
                raise _MustWrite
        else:
            admitted = self._admission.again(call, txn) or await self._admit_read(call, txn)
        return await self._respond(call, txn, admitted)

    async def _respond(self, call: Call, txn: Transaction, admitted: Admitted) -> Response:
        """The answer to a read that is allowed."""
        call.trail.decided(at=admitted.context.now)
        response = await run(txn, admitted)
        if txn.writes and admitted.route.spec.reads:
            raise _MustWrite
        assert not txn.writes, "a handler of a read has written"
        asks = response.lease is not None or response.act is not None
        assert not asks, "a handler of a read gives a lease, or acts: its operation must say that it writes"
        return response

    async def _admit_read(self, call: Call, txn: Transaction) -> Admitted:
        try:
            known = await self._admission.identify(call, txn)
        except (PermissionDenied, NamespaceLocked):
            if self._admission.takes_a_use(call):  # a refusal takes one too
                raise _MustWrite from None
            raise
        if call.request.wrap_ttl_s or self._admission.takes_a_use(call):
            raise _MustWrite
        admitted = await self._admission.route(call, txn, known)
        if admitted.route.spec.writes:
            raise _MustWrite
        return admitted

    # --- writes

    async def _write(self, call: Call) -> Response:
        """On the leader, and what it lets an action do after that."""
        if (begun := self._actions.begun(call.request)) is not None:
            return await self._audited(call, self._actions.repeated(call, begun))
        response = await (self._retries.write(call) if self._needs_own_id(call.request) else self._on_leader(call))
        return await self._actions.resume(call.request, response) if response.granted else response

    def _needs_own_id(self, request: Request) -> bool:
        """Whether this node retries a write under its own request id. Not where the write may be committed in two
        parts, as a login or a wrapped response on a performance secondary is: the record proves only the first part."""
        if not request.node_retries or request.request_id is not None or request.leave:
            return False
        return not (self.splits_writes and (request.wrap_ttl_s or not request.token or "auth/" in request.path))

    async def _retry_write(self, call: Call) -> Response:
        """Return the recorded response of an earlier attempt, or else make another attempt.

        The record is returned without authorizing the request again. The caller is still waiting for the attempt that
        was authorized, and that attempt may have used up or revoked the token."""
        await self._until_current(call.deadline)
        recorder = call.recorder(self._gate())
        assert recorder is not None, "a write is retried only under a request id"
        recorded = await self._consensus.duplicate_of(recorder.key)
        if recorded is None:
            return await self._on_leader(call)

        async def replay() -> Response:
            with contextlib.suppress(Unauthenticated, PermissionDenied, NamespaceLocked):
                await self._committer.current(call, self._admission.identify)  # for the audit entries
            call.committed = True
            return await recorder.open(recorded)

        response = await self._audited(call, replay())
        if response.refusal:
            raise PermissionDenied(response.refusal)
        return response

    async def _on_leader(self, call: Call) -> Response:
        """Here, or forwarded there once. Tried again within the deadline while nothing was appended."""
        if call.request.as_stored:  # the answer may be kept or sent on
            call.request = msgspec.structs.replace(call.request, as_stored=False)
        clock = asyncio.get_running_loop().time
        handed_over_at = clock() + self._limits.hand_over_s
        for attempt in itertools.count():
            if await self._leads(call):
                try:
                    return await self._audited(call, self._writes.commit(call))
                except NotLeader:
                    pass
            elif (leader_id := self._consensus.leader_id()) == self._node_id:
                pass  # since a moment ago
            elif call.request.forwarded_by:
                raise NotLeader("this node does not lead (any more)", details={"leader_id": leader_id})
            elif not leader_id:
                raise NoLeader("no leader is known: an election is under way or quorum is lost; try again")
            else:
                try:
                    forwarding = self._forwarder.forward(leader_id, self._forwarded(call))
                    if call.request.node_retries and call.request.request_id is not None:
                        return await self._retries.until_leader_changes(leader_id, forwarding)
                    return await forwarding
                except Unavailable as error:
                    # A leader without keys changes nothing, and hands leadership on to a node that has them.
                    handing_over = isinstance(error, Sealed) and clock() < handed_over_at
                    if type(error) not in _UNDELIVERED and not handing_over:
                        raise
            await self._committer.pause(call, attempt)
            self._gate()
        raise AssertionError("the loop ends by its deadline")

    async def _leads(self, call: Call) -> bool:
        """Whether this node leads; then its state holds all that was committed before."""
        if self._consensus.settled(()) is not None:  # says as much as the status, for a hundredth of its cost
            return True
        if self._consensus.leader_id() != self._node_id:
            return False
        status = self._consensus.status()
        if status.role is Role.LEADER and not status.ready:
            await self._consensus.read_barrier(timeout_s=call.deadline.remaining_s())
        return status.role is Role.LEADER

    def _forwarded(self, call: Call) -> Request:
        return msgspec.structs.replace(call.request, forwarded_by=self._node_id, timeout_s=call.deadline.remaining_s())

    # --- what reads and writes share
