"""The sending side of a root key handover, to a node that is confirmed to be a current, trusted member.

There are two cases. A sealed member requests the key (`peers`), which this node's configuration must allow. Or a
threshold of share holders has just unsealed this node and asked to unseal the whole cluster; their shares then
authorize the handover.

The sender decides after a read barrier, on the membership that a quorum has just confirmed. There is no await between
its last check of its seal and quorum guard and the encryption. A node that is sealed, has no quorum or was removed
sends nothing. Each request first counts against the sender's rate limit (10 per minute per member, 40 in total).
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable

import msgspec
import structlog

from holdfast.cluster.peer.calls import PeerCalls
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.key_transfer import KeyRequest, wrap
from holdfast.cluster.seal.seal import SealManager
from holdfast.common.tasks import SupervisedTasks
from holdfast.proto.errors import HoldfastError, OutcomeUnknown, Overloaded, PermissionDenied, Uninitialized
from holdfast.storage.decoding import decode_message
from holdfast.storage.redacted import Redacted

ASK_CALL = "seal.ask"
"""The peer call with which a sealed member requests the root key. Takes a KeyRequest; returns the encrypted key."""

OFFER_CALL = "seal.offer"
"""The peer call with which an unsealed member offers the root key. Takes no payload or CATCH_UP."""

CATCH_UP = b"catch up"
"""The payload of a root key offer that follows a root key rotation.

It makes the receiving member catch up with the leader's log before it responds. Until the member has applied the
rotation, it is still unsealed with the old key and would decline the offer.
"""

DELIVER_CALL = "seal.deliver"
"""The peer call with which a member delivers the root key that it offered. Takes a Delivery; returns nothing."""

BARRIER_TIMEOUT_S = 5.0
CALL_TIMEOUT_S = 10.0
ROTATION_ATTEMPTS = 4
"""How many times each member is offered a rotated root key. The cluster cannot serve until a quorum has it."""
RETRY_S = 1.0
STARTING_S = 6.0
"""How long a cluster-wide unseal repeats its offer to a member that may still be starting, connecting or electing."""
ROTATION_WAIT_S = 15.0
"""How long the response to a rotation waits for the handover. It must arrive within a client's default timeout."""
ASKS_MAX = 10
"""The maximum number of requests per member in `ASKS_WINDOW_S`. The limit for all members is four times this."""
ASKS_WINDOW_S = 60.0

_log = structlog.stdlib.get_logger(__name__)


class OfferResponse(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A member's response to an offer of the root key. `request` is None if the member is already unsealed."""

    request: KeyRequest | None


class Delivery(Redacted, frozen=True, forbid_unknown_fields=True):
    """The wrapped root key, in response to the request with this nonce."""

    nonce: bytes
    wrapped: bytes


class UnsealResult(msgspec.Struct, frozen=True):
    """The result of a cluster-wide unseal for one member.

    unsealed: whether the member is unsealed now.
    already: whether it was unsealed before.
    reason: why it is still sealed; otherwise empty.
    """

    node_id: str
    unsealed: bool
    already: bool = False
    reason: str = ""


class KeySender:
    """Sends the root key to other members.

    share_with_peers: whether to serve members that request the key.
    trusts: returns whether a member is trusted with the keys.
    on_handover: called with the cause ("asked" or "ceremony"), the receiver's node id and the outcome ("given" or the
        error's reason). Must not block.
    """

    def __init__(
        self,
        seal: SealManager,
        consensus: Consensus,
        calls: PeerCalls,
        *,
        node_id: str,
        share_with_peers: bool,
        runtime: Runtime,
        check: Callable[[], None],
        trusts: Callable[[str], Awaitable[bool]],
        on_handover: Callable[[str, str, str], None],
    ) -> None:
        self._seal = seal
        self._consensus = consensus
        self._calls = calls
        self._node_id = node_id
        self._share_with_peers = share_with_peers
        self._runtime = runtime
        self._check = check
        self._trusts = trusts
        self._on_handover = on_handover
        self._requests: deque[tuple[float, str]] = deque()
        self._tasks = SupervisedTasks()
        calls.serve(ASK_CALL, self._on_request)

    async def stop(self) -> None:
        """Cancel the handover of a rotated root key, if one is in progress."""
        await self._tasks.cancel_all()

    async def _on_request(self, caller: str, payload: bytes) -> bytes:
        """Handle a sealed member's request for the root key."""
        return await self._reported("asked", caller, self._serve_request(caller, payload))

    async def _serve_request(self, caller: str, payload: bytes) -> bytes:
        if not self._share_with_peers:
            raise PermissionDenied(
                f"node {self._node_id} is configured not to share the root key with peers (seal.share_with_peers)"
            )
        self._admit(caller)
        return await self._wrapped_for(caller, decode_message(payload, KeyRequest, "a request for the root key"))

    async def unseal_members(self, *, rotated: bool = False) -> list[UnsealResult]:
        """Unseal all other members on behalf of the share holders who just submitted a threshold of shares here.

        Return one result per other member. A failure on one member does not affect the others.

        rotated: whether the root key has just been replaced. That sealed the other members, so the handover is retried
            after a transient error, such as an election. It continues if the caller is cancelled, or after a member is
            reported as sealed because `ROTATION_WAIT_S` has passed.
        """
        others = [
            peer.member.node_id for peer in self._consensus.status().peers if peer.member.node_id != self._node_id
        ]
        if not rotated:
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(self._unseal_once_started(name)) for name in others]
            return [task.result() for task in tasks]
        tasks = [self._tasks.spawn(self._unseal_after_rotation(name), name="root key handover") for name in others]
        await self._tasks.wait(ROTATION_WAIT_S)
        return [
            task.result() if task.done() else UnsealResult(name, unsealed=False, reason="the node has not responded")
            for name, task in zip(others, tasks, strict=True)
        ]

    async def _unseal_once_started(self, node_id: str) -> UnsealResult:
        loop = asyncio.get_running_loop()
        last_attempt_s = loop.time() + STARTING_S
        while True:
            try:
                return await self._offer(node_id, b"")
            except HoldfastError as error:
                is_transient = error.retryable or isinstance(error, Uninitialized | OutcomeUnknown)
                if not is_transient or loop.time() >= last_attempt_s:
                    return UnsealResult(node_id, unsealed=False, reason=error.message)
            await asyncio.sleep(RETRY_S / 2)

    async def _unseal_after_rotation(self, node_id: str) -> UnsealResult:
        attempts = ROTATION_ATTEMPTS
        while True:
            try:
                return await self._offer(node_id, CATCH_UP)
            except HoldfastError as error:
                attempts -= 1
                if not attempts or not error.retryable:
                    return UnsealResult(node_id, unsealed=False, reason=error.message)
            await asyncio.sleep(RETRY_S)

    async def _offer(self, node_id: str, offer: bytes) -> UnsealResult:
        offered = await self._calls.call(node_id, OFFER_CALL, offer, timeout_s=CALL_TIMEOUT_S)
        request = decode_message(offered, OfferResponse, "the peer's response").request
        if request is not None:
            await self._reported("ceremony", node_id, self._deliver(node_id, request))
        return UnsealResult(node_id, unsealed=True, already=request is None)

    async def _deliver(self, node_id: str, request: KeyRequest) -> bytes:
        wrapped = await self._wrapped_for(node_id, request)
        payload = msgspec.msgpack.encode(Delivery(request.nonce, wrapped))
        return await self._calls.call(node_id, DELIVER_CALL, payload, timeout_s=CALL_TIMEOUT_S)

    async def _wrapped_for(self, receiver: str, request: KeyRequest) -> bytes:
        """Return the root key wrapped for a member.

        Membership is checked on a state that a quorum has just confirmed, and the key is read after that, with no await
        in between.
        """
        self._check()
        _ = self._seal.barrier  # raises Sealed before waiting for the read barrier
        await self._consensus.read_barrier(timeout_s=BARRIER_TIMEOUT_S)
        if not await self._trusts(receiver):
            raise PermissionDenied(
                "the node is not yet trusted with the root key, because it joined with a join token or"
                " another cluster's snapshot was restored: unseal it with shares (without -cluster), or trust"
                f" it first (holdfast operator raft join-token trust {receiver})"
            )
        self._check()
        members = {peer.member.node_id for peer in self._consensus.status().peers}
        if receiver == self._node_id or not {receiver, self._node_id} <= members:
            raise PermissionDenied("the root key is for current members only")
        if request.cluster_id != self._seal.status().cluster_id:
            raise PermissionDenied("the request for the root key names another cluster")
        return self._seal.with_root_key(
            lambda root_key: wrap(root_key, request, sender=self._node_id, receiver=receiver)
        )

    async def _reported(self, why: str, receiver: str, work: Awaitable[bytes]) -> bytes:
        """Await a handover, and log and report its success or failure."""
        try:
            response = await work
        except HoldfastError as error:
            _log.warning("root_key_not_handed_over", receiver=receiver, why=why, reason=error.reason)
            self._on_handover(why, receiver, error.reason)
            raise
        _log.warning("root_key_handed_over", receiver=receiver, why=why)
        self._on_handover(why, receiver, "given")
        return response

    def _admit(self, caller: str) -> None:
        """Raise Overloaded if the request exceeds the rate limit."""
        now_s = self._runtime.monotonic()
        while self._requests and now_s - self._requests[0][0] > ASKS_WINDOW_S:
            self._requests.popleft()
        own = sum(name == caller for _, name in self._requests)
        if own >= ASKS_MAX or len(self._requests) >= 4 * ASKS_MAX:
            raise Overloaded("this node received too many requests for the root key; try again later")
        self._requests.append((now_s, caller))
