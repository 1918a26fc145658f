"""The main process's way to the leader, for whole requests and for evaluated batches."""

import asyncio
from collections.abc import Awaitable
from typing import Protocol

import msgspec

from holdfast.cluster.raft.consensus import ConsensusStatus, Outcome
from holdfast.core.pipeline.call import Call, CallKind, Forwarder
from holdfast.core.pipeline.intake import Intake
from holdfast.core.pipeline.submission import REJECTED, BatchReceiver
from holdfast.core.request import Request, Response
from holdfast.proto.errors import NoLeader, OutcomeUnknown
from holdfast.storage.feature_level import FeatureLevel


class Submitter(Protocol):
    """Sends batches to another node's `BatchReceiver`."""

    async def submit(self, leader_id: str, submission: bytes, timeout_s: float) -> Outcome:
        """Return the outcome. Raises OutcomeUnknown; after any other error the batch was not proposed."""
        ...


class LeaderLink:
    """Sends writes to the leader. submitter: None if this node always forwards whole requests."""

    def __init__(
        self, intake: Intake, forwarder: Forwarder, submitter: Submitter | None, receiver: BatchReceiver
    ) -> None:
        self._intake = intake
        self._forwarder = forwarder
        self._submitter = submitter
        self.receiver = receiver
        self._forwards: dict[asyncio.Timeout, str] = {}
        intake.consensus.on_role_change(self._interrupt_forwards)

    @property
    def is_secondary(self) -> bool:
        """Whether this cluster is a secondary."""
        return self._intake.role().is_secondary

    def can_submit(self) -> bool:
        """Return whether this process can send a batch to another node's leader."""
        return self._submitter is not None

    async def submit(self, submission: bytes, timeout_s: float, *, is_retried: bool) -> Outcome:
        """Have the leader order a batch of this process or of one of its workers. Raises Sealed and OutcomeUnknown.

        is_retried: the sender retries after an unknown outcome, so the wait ends when another node leads.
        """
        self._intake.gate()
        leader_id = self._intake.consensus.leader_id()
        if leader_id == self._intake.node_id:
            return await self.receiver.receive(leader_id, submission)
        if not leader_id or self._submitter is None:
            return REJECTED
        sending = self._submitter.submit(leader_id, submission, timeout_s)
        return await (self._until_leader_changes(leader_id, sending) if is_retried else sending)

    async def forward(self, leader_id: str, call: Call) -> Response:
        """Forward a whole request once. Raises as `Forwarder.forward`."""
        request = call.request
        intake = self._intake
        request = msgspec.structs.replace(request, forwarded_by=intake.node_id, timeout_s=call.deadline.remaining_s())
        # The leader may not know these fields.
        has_new_fields = request.keeps_restrictions or request.never_waits or request.is_unattended
        if has_new_fields and await intake.committer.transaction().feature_level() < FeatureLevel.V0_10:
            request = msgspec.structs.replace(request, keeps_restrictions=False, never_waits=False, is_unattended=False)
        forwarder = self._forwarder
        is_authorization = call.kind is CallKind.AUTHORIZATION
        sending = (forwarder.forward_authorization if is_authorization else forwarder.forward)(leader_id, request)
        is_retried = request.node_retries and request.request_id is not None
        return await (self._until_leader_changes(leader_id, sending) if is_retried else sending)

    async def forward_read(self, request: Request, timeout_s: float) -> Response | None:
        """Have the leader serve a read. Return None if it needs a write. Raises NoLeader, and as `Forwarder`."""
        intake = self._intake
        leader_id = intake.consensus.leader_id()
        if leader_id in ("", intake.node_id):
            raise NoLeader("no other node is known to be the leader; retry the request")
        # A read that needs approval comes back, and is forwarded as a write.
        request = msgspec.structs.replace(request, forwarded_by=intake.node_id, timeout_s=timeout_s, never_waits=False)
        return await self._until_leader_changes(leader_id, self._forwarder.forward_read(leader_id, request))

    async def _until_leader_changes[T](self, leader_id: str, sending: Awaitable[T]) -> T:
        """Wait for a write that was sent. Raises OutcomeUnknown as soon as another node leads: a frozen or partitioned
        leader would otherwise hold the write until its deadline."""
        try:
            async with asyncio.timeout(None) as timeout:
                self._forwards[timeout] = leader_id
                try:
                    return await sending
                finally:
                    self._forwards.pop(timeout, None)
        except TimeoutError:
            raise OutcomeUnknown(
                "the leader changed while the write was in flight, so it may have taken effect: check before you retry"
            ) from None

    def _interrupt_forwards(self, status: ConsensusStatus) -> None:
        for timeout, leader_id in list(self._forwards.items()):
            if status.leader_id not in ("", leader_id):
                del self._forwards[timeout]
                timeout.reschedule(0)
