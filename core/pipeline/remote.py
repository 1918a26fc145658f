"""The write path of a follower or a worker: evaluates an allowlisted write, and sends only its batch to the leader.

It runs the leader's steps, and raises HandOver for everything that needs one authority, and after any rejection.
"""

from collections.abc import Collection
from dataclasses import dataclass

from holdfast.cluster.raft.consensus import Conflicted, Outcome
from holdfast.core.mounts.router import Route
from holdfast.core.mounts.table import Kind, mount_table
from holdfast.core.pipeline.allowlist import RENEWAL_METHODS, is_listed
from holdfast.core.pipeline.call import Admitted, Call, Evaluated, HandOver, MainProcess, Write
from holdfast.core.pipeline.committer import Committer, Proposal, Reevaluate, Step
from holdfast.core.pipeline.leader_link import LeaderLink
from holdfast.core.pipeline.logins import LoginAttempt, has_user_lockout
from holdfast.core.pipeline.submission import Submission, sign
from holdfast.core.pipeline.write_path import WritePath
from holdfast.core.request import Response
from holdfast.proto.errors import Fatal, HoldfastError, OutcomeUnknown, Overloaded, Sealed
from holdfast.storage.transaction import Transaction

CATCH_UP_S = 1.0
"""How long a write waits for this process to catch up. A follower that lags further forwards its writes."""

DECISION_AGE_S_MAX = 2.0
"""How long after its authorization the leader accepts a batch. Time is not a precondition, and tokens expire."""


@dataclass(eq=False, repr=False)
class RemoteCommitter(Committer):
    """Commits through the leader. Raises HandOver after a conflict, because the queues are there."""

    node_id: str
    upstream: LeaderLink | MainProcess

    async def evaluate_optimistically[T](
        self, call: Call, evaluate: Step[T], begun: Transaction | None = None
    ) -> tuple[Transaction, T]:
        """Evaluate once: the leader confirms a rejection, and repeats an evaluation whose reads were torn."""
        if begun is None or not await begun.unchanged():
            begun = self.transaction()
        return begun, await self.checked(begun, evaluate(call, begun))

    def _stable_at(self, relied_on: Collection[bytes]) -> int | None:  # noqa: ARG002
        return None  # only the leader sees pending proposals, so cached records are preconditions too

    async def _send(self, call: Call, proposal: Proposal, timeout_s: float) -> Outcome:
        barrier = self.gate()
        request = call.request
        encryptions = barrier.unreported_encryptions + 1
        expires_s = min(self.runtime.wall_clock() + timeout_s, proposal.decided_s + DECISION_AGE_S_MAX)
        needs_primary = call.route is None or _is_replicated(call.route)
        submission = Submission(
            proposal.batch,
            lock_key=proposal.lock_key,
            needs_entry=proposal.needs_entry,
            encryptions=encryptions,
            timeout_s=timeout_s,
            expires_s=expires_s,
            needs_primary=needs_primary,
            may_wait=proposal.may_wait,
        )
        payload = sign(submission, barrier, self.node_id)
        barrier.unreported_encryptions -= encryptions
        try:
            is_retried = request.node_retries and request.request_id is not None
            outcome = await self.upstream.submit(payload, timeout_s, is_retried=is_retried)
            if isinstance(outcome, Conflicted):
                raise HandOver
        except BaseException as error:
            barrier.unreported_encryptions += encryptions  # the leader may not have counted them
            if type(error) is HoldfastError:  # an internal error, possibly after the proposal
                raise OutcomeUnknown("the write failed after it was sent to the leader: see the node's log") from None
            raise
        return outcome


class RemoteWritePath(WritePath):
    """Commits writes outside the leader's main process. A request that raises HandOver has changed nothing."""

    _committer: RemoteCommitter

    async def commit(self, call: Call, begun: Transaction | None) -> Response:
        """Commit a request, or raise HandOver so that the leader decides it, and counts it if it fails."""
        try:
            return (await self._authorize_and_commit(Write(call), begun)).response
        except OutcomeUnknown, Fatal, Sealed, Overloaded:
            raise
        except HoldfastError:
            if call.committed:
                raise
        raise HandOver

    async def _first_admission(
        self, write: Write, begun: Transaction | None
    ) -> tuple[Transaction, tuple[Admitted, str]]:
        """Authorize before catching up, so that a request for the leader does not wait. If the records that this read
        change meanwhile, the request is authorized again.
        """
        call = write.call
        contexts = self._stages.admission.contexts
        ttls_s = contexts.ttls_s
        txn, (admitted, lock_key) = await self._committer.evaluate_optimistically(call, self._admit_with_lock, begun)
        if lock_key and admitted.is_public:  # a credential with a use limit
            raise HandOver
        # Not every read of a write is a precondition. The barrier also waits for the cluster's clock.
        await self._committer.consensus.read_barrier(timeout_s=min(CATCH_UP_S, call.deadline.remaining_s()))
        if contexts.ttls_s != ttls_s:  # a new leader's arrived with its clock
            raise HandOver
        if lock_key in self.locks:  # contended objects queue at the leader
            raise HandOver
        return txn, (admitted, lock_key)

    async def _admit(self, call: Call, txn: Transaction) -> Admitted:
        admitted = await super()._admit(call, txn)
        route = admitted.route
        token = admitted.token
        # A follower's decision cache also holds routes that are not listed.
        if not is_listed(route.endpoint, call.request.operation) or has_user_lockout(admitted):
            raise HandOver
        if self._committer.upstream.is_secondary and _is_replicated(route):
            raise HandOver
        if route.endpoint == ("auth/token", "renew-self") and token.entry.mount:
            method = (await mount_table(txn, token.scope)).by_uuid.get(token.entry.mount)
            if method is None or method.type not in RENEWAL_METHODS:
                raise HandOver
        return admitted

    async def _run(self, call: Call, admitted: Admitted) -> tuple[Admitted, Response]:
        effective, result = await super()._run(call, admitted)
        if result.lease or result.act or result.follow_up or result.refusal or effective is not admitted:
            raise HandOver
        if result.login is not None and result.login.single_use is not None:
            raise HandOver
        return effective, result

    async def _evaluate(self, write: Write, login: LoginAttempt | None, admitted: Admitted) -> Evaluated:
        evaluated = await super()._evaluate(write, login, admitted)
        if admitted.is_public and write.call.trail.issued_token is None:  # the login needs MFA
            raise HandOver
        decided_s = admitted.context.now.timestamp()
        if admitted.route.spec.calls_external and not write.reauthorized and self._is_about_to_expire(decided_s):
            write.reauthorized = True
            raise Reevaluate  # the external response is memoized here, whereas the leader would request it again
        return evaluated._replace(decided_s=decided_s)

    def _is_about_to_expire(self, decided_s: float) -> bool:
        return self._committer.runtime.wall_clock() - decided_s > DECISION_AGE_S_MAX * 0.75


def _is_replicated(route: Route) -> bool:
    """Return whether a route is that of a replicated secrets engine. Logins and tokens belong to one cluster."""
    return route.mount is not None and route.mount.kind is Kind.SECRET and not route.mount.local
