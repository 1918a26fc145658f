"""Tells a secondary that it was revoked. It cannot find out by asking: its primary no longer accepts its certificate,
which looks like any other failed connection.

The primary therefore tells it before `revoke-secondary` returns, and keeps trying if it cannot. A notice names the
revision of the revocation, so a late one is void once the secondary was activated again and has passed that revision.
Rejected alternative: taking a rejected handshake for a revocation. A rebuilt primary and a failing proxy look the same,
and a real failover would end in a drill.
"""

import asyncio
from collections.abc import Callable

import msgspec
import structlog

from holdfast.cluster.peer.remote import OtherClusters
from holdfast.cluster.peer.tls import fingerprints
from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import wire
from holdfast.cluster.replication.drills import REVOKED_KEY
from holdfast.cluster.replication.receiver import Receiver
from holdfast.cluster.replication.records import REPLICATION_STATE_KEY, Site
from holdfast.cluster.replication.remote_primary import PrimaryError, RemotePrimary
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import Conflict, FailedPrecondition
from holdfast.storage.batch import Batch, Precondition, Put
from holdfast.storage.decoding import decode_after_format, encode_after_format

CALL = "replication.revoked"

TIMEOUT_S = 5.0
RETRY_S = 5.0
RETRY_FOR_S = 24 * 3600.0
"""How long the node that revoked a secondary keeps trying to reach it."""

_log = structlog.stdlib.get_logger(__name__)


class Notice(msgspec.Struct, frozen=True):
    """A primary's notice to a secondary that it has revoked."""

    primary_id: str
    """The cluster id of the sender."""
    secondary_id: str
    """The cluster id of the revoked cluster."""
    revision: int
    """The revision of the revocation. A secondary that has reached it was activated again."""


class RevocationNotices:
    """Sends, stores and evaluates notices. site: returns this cluster's description."""

    def __init__(
        self,
        raft: RaftNode,
        network: OtherClusters,
        state_tracker: ReplicationStateTracker,
        receiver: Receiver,
        site: Callable[[], Site],
        runtime: Runtime,
    ) -> None:
        self._raft = raft
        self._network = network
        self._state_tracker = state_tracker
        self._receiver = receiver
        self._site = site
        self._runtime = runtime
        self._retries: dict[str, asyncio.Task[None]] = {}
        network.serve_remote(CALL, self._store)

    @property
    def is_revoked(self) -> bool:
        """Whether this cluster is a secondary that knows that it was revoked."""
        record = self._raft.state.get(REVOKED_KEY) if self._state_tracker.secondary else None
        if record is None:
            return False
        notice, bookmark = decode_after_format(record.value, Notice, "a revocation notice"), self._receiver.bookmark
        return bookmark is None or bookmark.revision < notice.revision

    async def send(self, revoked: Site) -> bool:
        """Tell a cluster that it has just been revoked, and return False if it could not be reached.

        In that case this node keeps trying in the background.
        """
        notice = Notice(self._site().cluster_id, revoked.cluster_id, self._state_tracker.revision)
        if await self._deliver(revoked, notice):
            return True
        if (earlier := self._retries.get(revoked.cluster_id)) is not None:
            earlier.cancel()
        self._retries[revoked.cluster_id] = asyncio.create_task(self._retry(revoked, notice))
        return False

    async def stop(self) -> None:
        """Give up the notices that were not delivered."""
        retries, self._retries = self._retries.values(), {}
        for task in retries:
            task.cancel()
        await asyncio.gather(*retries, return_exceptions=True)

    async def _retry(self, revoked: Site, notice: Notice) -> None:
        end_s = self._runtime.monotonic() + RETRY_FOR_S
        while self._runtime.monotonic() < end_s:
            await asyncio.sleep(RETRY_S)
            current = self._state_tracker.current
            known = [] if current is None else current.known_sites()
            if any(site.cluster_id == revoked.cluster_id for site in known) or await self._deliver(revoked, notice):
                return

    async def _deliver(self, revoked: Site, notice: Notice) -> bool:
        """Send a notice to all nodes of a cluster. Return whether one has stored it or has no use for it."""
        remote = RemotePrimary(self._network, revoked, self._runtime.rng)

        async def send(node: str) -> bool:
            try:
                await remote.send_to_node(node, CALL, notice, wire.Accepted, timeout_s=TIMEOUT_S)
            except PrimaryError as trouble:
                return trouble.rejected
            return True

        try:
            return any(await asyncio.gather(*map(send, remote.nodes)))
        finally:
            await remote.close()

    async def _store(self, caller: str, payload: bytes) -> bytes:
        """Store a notice from this cluster's primary. Raises NotLeader on a follower."""
        notice, following = wire.decode(payload, Notice), self._state_tracker.following
        primary = None if following is None else following.primary
        _, proven, authority = caller.rpartition("@")
        if (
            primary is None
            or (notice.primary_id, notice.secondary_id) != (primary.cluster_id, self._site().cluster_id)
            or (proven and authority not in fingerprints(primary.authority))
        ):
            raise FailedPrecondition("this cluster is not a secondary of the cluster that sent the revocation notice")
        batch = Batch(
            puts=(Put(REVOKED_KEY, encode_after_format(notice)),),
            preconditions=(Precondition(REPLICATION_STATE_KEY, self._state_tracker.revision),),
        )
        if not isinstance(await self._raft.propose(batch, timeout_s=TIMEOUT_S), Applied):
            raise Conflict("the replication state was changed concurrently: send the revocation notice again")
        _log.warning("replication_revoked", by=primary.name)
        return wire.encode(wire.Accepted())
