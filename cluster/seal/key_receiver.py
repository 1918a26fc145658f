"""The receiving side of a root key handover: how a sealed member gets the root key from another member.

With `on_quorum_return: peers`, or `auto` after the auto-unseal providers were tried, the node requests the key if it
has not been unsealed since it started or sealed itself on quorum loss. A node that an operator sealed, or that a
recovery has abandoned, stays sealed. The node also accepts a key that a member offers on behalf of the share holders.
In both cases it must have quorum contact, so that the quorum guard is armed from the start.

Contact means a known leader, and is at most 1 s old. With `auto`, each round tries the providers in priority order, and
then the members only if this node's `share_with_peers` is set. The leader is asked first. Rounds use exponential
backoff from 0.25 s to 15 s.
"""

import asyncio
from collections.abc import Awaitable, Callable

import msgspec
import structlog

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.key_sender import (
    ASK_CALL,
    BARRIER_TIMEOUT_S,
    CATCH_UP,
    DELIVER_CALL,
    OFFER_CALL,
    Delivery,
    OfferResponse,
)
from holdfast.cluster.seal.key_transfer import PendingKey
from holdfast.cluster.seal.seal import SealManager
from holdfast.common.tasks import SupervisedTasks
from holdfast.proto.errors import (
    FailedPrecondition,
    Fatal,
    HoldfastError,
    NoLeader,
    PermissionDenied,
    Unavailable,
    Uninitialized,
)
from holdfast.storage.decoding import decode_message

CONTACT_S = 1.0
"""The maximum age, in seconds, of a node's last quorum contact at which it may receive the root key."""

LOOK_S = 0.2
_CONTACT_CHECKS = 15
"""How many times a sealed node checks for quorum contact before it rejects another member's offer of the root key.

The checks take 3 s of the 10 s that the sender waits.
"""

ASK_TIMEOUT_S = 10.0
PAUSE_S_MIN, PAUSE_S_MAX = 0.25, 15.0
"""The range of the exponential backoff between rounds of requests. The sender's rate limit allows for it."""

OFFER_LIFE_S = 30.0
"""The maximum time between a member's offer and its delivery of the key."""

_log = structlog.stdlib.get_logger(__name__)


class KeyReceiver:
    """Receives the root key from other members.

    ask: whether to request the key from members automatically.
    first: an unseal method to try before that, or None. It receives a function that returns whether unsealing is still
        wanted.
    lost_quorum: returns whether the node sealed itself on quorum loss.
    """

    def __init__(
        self,
        seal: SealManager,
        consensus: Consensus,
        calls: PeerCalls,
        *,
        node_id: str,
        ask: bool,
        first: Callable[[Callable[[], bool]], Awaitable[None]] | None = None,
        lost_quorum: Callable[[], bool],
        runtime: Runtime,
    ) -> None:
        self._seal = seal
        self._consensus = consensus
        self._calls = calls
        self._node_id = node_id
        self._ask = ask
        self._first = first
        self._lost_quorum = lost_quorum
        self._runtime = runtime
        self._pending: dict[str, tuple[float, PendingKey]] = {}
        self._tasks = SupervisedTasks()
        serve_member(calls, OFFER_CALL, self._offered, runtime.on_fatal)
        serve_member(calls, DELIVER_CALL, self._delivered, runtime.on_fatal)

    def start(self) -> None:
        """Start automatic unsealing, if it is configured. Call once, after the seal is loaded."""
        assert not len(self._tasks), "started twice"
        if self._ask or self._first is not None:
            self._tasks.spawn(self._run(), name="seal ask")

    async def stop(self) -> None:
        """Stop automatic unsealing. Idempotent, and safe without `start`."""
        await self._tasks.cancel_all()
        self._pending.clear()

    # Requesting the key

    async def _run(self) -> None:
        pause_s = PAUSE_S_MIN
        while True:
            if not self._should_unseal():
                pause_s = PAUSE_S_MIN
                await asyncio.sleep(LOOK_S)
                continue
            try:
                if self._first is not None:
                    await self._first(self._should_unseal)
                if self._ask:
                    await self._request_from_members()
            except Fatal as error:
                self._runtime.on_fatal(error)
                return
            except Unavailable:
                pass  # consensus is stopping, and so is this node
            except Exception:  # noqa: BLE001 - whatever it is, the node asks again
                _log.exception("root_key_not_asked_for")
            if self._should_unseal():
                jitter = int.from_bytes(self._runtime.random_bytes(2), "big") / 2**16
                await asyncio.sleep(pause_s * (0.75 + jitter / 4))
                pause_s = min(2 * pause_s, PAUSE_S_MAX)

    def _should_unseal(self) -> bool:
        seal = self._seal
        is_wanted = seal.initialized and seal.sealed and (self._lost_quorum() or not seal.was_unsealed)
        return is_wanted and self._in_contact and not self._consensus.status().is_abandoned and not seal.is_below_floor

    @property
    def _in_contact(self) -> bool:
        status = self._consensus.status()
        return bool(status.leader_id) and status.quorum_contact_age_s <= CONTACT_S

    def _others(self) -> list[str]:
        """Return the other members, the leader first because it is the most likely to be unsealed."""
        status = self._consensus.status()
        names = [peer.member.node_id for peer in status.peers if peer.member.node_id != self._node_id]
        return sorted(names, key=lambda name: name != status.leader_id)

    async def _request_from_members(self) -> None:
        for sender in self._others():
            if not self._should_unseal():
                return
            pending = self._new_request()
            request = msgspec.msgpack.encode(pending.request)
            try:
                wrapped = await self._calls.call(sender, ASK_CALL, request, timeout_s=ASK_TIMEOUT_S)
            except HoldfastError as error:  # a peer's Fatal must not stop this node
                _log.info("root_key_not_received", giver=sender, reason=error.reason)
                continue
            if not self._should_unseal():
                return
            try:
                await self._unseal(pending, wrapped, sender)
            except Fatal:
                raise
            except HoldfastError as error:
                _log.warning("root_key_not_usable", giver=sender, reason=error.reason, message=error.message)

    # Accepting an offered key

    async def _offered(self, caller: str, payload: bytes) -> bytes:
        self._check_member(caller)
        if payload == CATCH_UP:
            await self._consensus.read_barrier(timeout_s=BARRIER_TIMEOUT_S)
            await self._seal.refresh()
        if not self._seal.initialized:
            raise Uninitialized("this node has not yet received the cluster's keys from its peers; try again")
        if not self._seal.sealed:
            return msgspec.msgpack.encode(OfferResponse(None))
        await self._await_contact()
        pending = self._new_request()
        self._pending[caller] = self._runtime.monotonic(), pending
        return msgspec.msgpack.encode(OfferResponse(pending.request))

    async def _delivered(self, caller: str, payload: bytes) -> bytes:
        self._check_member(caller)
        delivery = decode_message(payload, Delivery, "a root key handover")
        offered_s, pending = self._pending.pop(caller, (0.0, None))
        if (
            pending is None
            or pending.request.nonce != delivery.nonce
            or self._runtime.monotonic() - offered_s > OFFER_LIFE_S
        ):
            raise FailedPrecondition(
                "this node has no matching request for the root key, or the request expired; offer the root key again"
            )
        await self._await_contact()
        await self._unseal(pending, delivery.wrapped, caller)
        return b""

    # Shared helpers

    def _new_request(self) -> PendingKey:
        return PendingKey(
            cluster_id=self._seal.status().cluster_id, receiver=self._node_id, random_bytes=self._runtime.random_bytes
        )

    async def _unseal(self, pending: PendingKey, wrapped: bytes, sender: str) -> None:
        await self._seal.unseal_with_root_key(pending.open(wrapped, sender=sender))
        _log.warning("unsealed_by_member", giver=sender)

    def _check_member(self, caller: str) -> None:
        if caller not in self._others():
            raise PermissionDenied("the root key is accepted from current members only")

    async def _await_contact(self) -> None:
        """Wait briefly for quorum contact, and raise NoLeader if there is none.

        Contact may be interrupted by an election, because unsealing other nodes can trigger a leadership transfer.
        """
        for _ in range(_CONTACT_CHECKS):
            if self._in_contact:
                return
            await asyncio.sleep(LOOK_S)
        raise NoLeader("the node is not in contact with a quorum; unseal it when it is")
