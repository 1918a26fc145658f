"""Automatic joining (`cluster.retry_join`): a node without a cluster asks the leader to add it. See DESIGN.md."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec
import structlog

from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.raft.consensus import Member
from holdfast.cluster.raft.node import RaftNode
from holdfast.common.file_kinds import exists
from holdfast.common.network.resolver import NODE_NAMES
from holdfast.proto.errors import (
    AlreadyExists,
    Conflict,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NoLeader,
    PermissionDenied,
    Unavailable,
    Uninitialized,
)
from holdfast.server.certificates import peer as peer_certificates
from holdfast.server.config import NodeConfig, parse_address
from holdfast.server.join.fields import address_of, node_id_of
from holdfast.server.join.loopback import LoopbackCheck
from holdfast.storage.decoding import MALFORMED

CALL = "join.request"

RETRY_S = 1.0
"""The pause between attempts to join, in seconds."""

IDLE_S = 3600.0
"""The pause of the loop once the node is a member."""

TIMEOUT_S = 5.0
"""The timeout for resolving an address, for one request, and for the election after founding a cluster."""

ADDRESSES_MAX = 16
"""The maximum number of IP addresses that are contacted for one host name."""

FORCE_INIT_FILE = "force-init"
"""A file in the data folder with which the operator asserts that the nodes that do not respond have no cluster."""

log = structlog.stdlib.get_logger(__name__)


class JoinRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A node's request to be added. The node's id comes from its certificate."""

    cluster_name: str
    cluster_address: str
    api_address: str


class JoinReply(msgspec.Struct, frozen=True, kw_only=True):
    """The response to a JoinRequest.

    cluster_exists: whether the responding node is a member of a cluster, or is founding one.
    added: whether the requesting node is now a member.
    leader_address: from a follower, the leader's cluster address.
    problem: why the node was not added.
    untrusted: whether the other node's certificate failed verification. Only the asking node sets it.
    unanswered: why addresses gave no answer, so that they may have a cluster. Only the asking node sets it.
    """

    cluster_exists: bool
    added: bool = False
    leader_address: str = ""
    problem: str = ""
    untrusted: bool = False
    unanswered: tuple[str, ...] = ()


class AutomaticJoin:
    """Both sides of automatic joining, and the founding of a cluster by `sys/init`.

    admitted: records that a node may receive the root key. It raises Sealed or Uninitialized on such a leader.
    event: records an audit event.
    """

    def __init__(
        self,
        config: NodeConfig,
        *,
        raft: RaftNode,
        network: PeerNetwork,
        admitted: Callable[[str], Awaitable[None]],
        event: Callable[..., None],
    ) -> None:
        self._config = config
        self._raft = raft
        self._network = network
        self._admitted = admitted
        self._event = event
        self._asking = asyncio.Lock()
        self._founding = False
        self.problem = ""
        """Why the last attempt to join failed; empty if there was no attempt or it succeeded."""
        self.cluster_exists = False
        """Whether that attempt reached a node that has a cluster."""
        self.applicants: set[str] = set()
        """The nodes that asked to join this node while it was alone."""
        self.loopback = LoopbackCheck(config, raft, network)
        network.serve_joining(CALL, self._serve)

    # The joining node

    async def step(self) -> float:
        """Request to join a cluster, unless this node has one. Return the seconds until the next attempt."""
        async with self._asking:
            if self._raft.status().peers:
                return IDLE_S
            reply = await self._ask_all()
        self.cluster_exists = reply.cluster_exists
        if reply.problem != self.problem:
            self.problem = reply.problem
            if reply.problem:
                log.warning("join_pending", reason=reply.problem)
        return RETRY_S

    async def found_cluster(self) -> None:
        """Make this node the only member of a new cluster, and wait until it leads. Called before `sys/init`.

        Does nothing on a node that waits to be added. Raises FailedPrecondition if a node in `cluster.retry_join` has a
        cluster, Unavailable if one does not answer, and Conflict while another call is in progress.
        """
        is_sole_founder = defers_founding(self._config)
        if not (self._config.cluster.retry_join or is_sole_founder):
            return
        if self._founding:
            raise Conflict("another request is initializing this node; check `holdfast status`")
        override = Path(self._config.data_dir) / FORCE_INIT_FILE
        self._founding = True  # set first, so that of two nodes that are initialized at once, at most one proceeds
        try:
            async with self._asking:
                reply = await self._ask_all()
                if reply.unanswered and not (is_sole_founder or exists(override)):
                    raise Unavailable(
                        "this node does not start a cluster, because a node in cluster.retry_join did not answer and"
                        f" may already have one ({'; '.join(reply.unanswered)}). Start all nodes with the same cluster"
                        " secret or CA, and retry. If you are sure that no cluster exists, create the file"
                        f" {FORCE_INIT_FILE} in this node's data directory, and retry"
                    )
                override.unlink(missing_ok=True)
                if reply.cluster_exists or not self._raft.found_cluster():
                    raise FailedPrecondition(
                        "a node in cluster.retry_join already has a cluster or is being initialized, so this node"
                        " does not start a second cluster: it joins once that cluster is initialized and unsealed"
                        + (f" ({reply.problem})" if reply.cluster_exists and reply.problem else "")
                    )
        finally:
            self._founding = False
        log.info("cluster_founded", unanswered=reply.unanswered)
        ready = asyncio.Event()
        unsubscribe = self._raft.on_role_change(lambda status: ready.set() if status.ready else None)
        try:
            with contextlib.suppress(TimeoutError):  # `sys/init` then reports that there is no leader yet
                await asyncio.wait_for(ready.wait(), TIMEOUT_S)
        finally:
            unsubscribe()

    async def _ask_all(self) -> JoinReply:
        """Ask the nodes at all configured addresses, and then the leader if only followers responded."""
        cluster = self._config.cluster
        addresses = await resolve_all(one for one in cluster.retry_join if one != cluster.advertise)
        replies = await asyncio.gather(*map(self._ask, addresses))
        members = [reply for reply in replies if reply.cluster_exists]
        if not members:
            unanswered = tuple(reason for reply in replies for reason in reply.unanswered)
            return JoinReply(cluster_exists=False, problem=self._explain_waiting(replies), unanswered=unanswered)
        best = max(members, key=lambda reply: (reply.added, bool(reply.leader_address)))
        if best.leader_address:
            return msgspec.structs.replace(await self._ask(best.leader_address), cluster_exists=True, unanswered=())
        return best

    def _explain_waiting(self, replies: list[JoinReply]) -> str:
        advice = "no node in cluster.retry_join has a cluster yet; run `holdfast operator init` on one node"
        if self._config.initialize is not None:
            advice = "no node in cluster.retry_join has a cluster yet"
        if any(reply.unanswered for reply in replies):
            advice = "not every node in cluster.retry_join answers, and the others have no cluster; start all nodes"
        if any(reply.untrusted for reply in replies):
            advice = (
                "this node does not trust the certificate of a node in cluster.retry_join; give all nodes the same"
                " cluster secret or CA"
            )
        if peer_certificates.is_generated(self._config):
            advice += (
                f". This node uses the cluster secret in {self._config.cluster.secret_file}, and all nodes need the"
                " same secret: copy that file from the first node and restart, or set HOLDFAST_CLUSTER_SECRET_FILE"
            )
        return ". ".join([advice, *sorted({reply.problem for reply in replies if reply.problem})])

    async def _ask(self, address: str) -> JoinReply:
        config = self._config
        request = JoinRequest(
            cluster_name=config.cluster_name,
            cluster_address=config.cluster.advertise,
            api_address=config.api.advertise,
        )
        try:
            reply = await self._network.call_to_join(
                address, CALL, msgspec.msgpack.encode(request), timeout_s=TIMEOUT_S
            )
            return msgspec.msgpack.decode(reply, type=JoinReply)
        except MALFORMED:
            return JoinReply(cluster_exists=True, problem=f"{address} sent an invalid response")
        except HoldfastError as error:
            unreached = error.details.get("unreached")  # otherwise a node responded, and may have a cluster
            return JoinReply(
                cluster_exists=not unreached,
                problem=error.message,
                untrusted=unreached == "certificate",
                unanswered=(error.message,) if unreached else (),
            )

    # The member

    def admits(self, node_id: str) -> bool:
        """Return whether this node, as the leader, adds a node that asks to join."""
        return any(fnmatchcase(node_id, pattern) for pattern in self._config.cluster.join_ids or ())

    async def _serve(self, node_id: str, payload: bytes) -> bytes:
        status = self._raft.status()
        if len(status.peers) <= 1:
            self.applicants.add(node_id)
        leader = next((peer.member for peer in status.peers if peer.leader), None)
        if node_id == self._config.node_id and not status.peers:
            reply = JoinReply(cluster_exists=False)  # `cluster.retry_join` includes this node
        elif not status.peers:
            reply = JoinReply(cluster_exists=self._founding)
        elif leader is not None and leader.node_id != self._config.node_id:
            reply = JoinReply(cluster_exists=True, leader_address=leader.cluster_address)
        else:
            try:
                await self._add(node_id, payload)
                reply = JoinReply(cluster_exists=True, added=True)
            except Fatal:
                raise
            except HoldfastError as error:
                problem = error.message
                if isinstance(error, Uninitialized) and self._config.initialize is not None:
                    problem = "the cluster has no keys yet"  # `operator init` would skip the declared requests
                reply = JoinReply(cluster_exists=True, problem=f"{self._config.node_id} responded: {problem}")
        return msgspec.msgpack.encode(reply)

    async def _add(self, node_id: str, payload: bytes) -> None:
        """Add the node as a learner, which autopilot promotes. A member that lost its data needs no change."""
        if not self._raft.leads():
            raise NoLeader("the cluster has no leader")
        member = self._requested_member(node_id, payload)
        for known in (peer.member for peer in self._raft.status().peers):
            if (known.node_id, known.cluster_address) == (node_id, member.cluster_address):
                return  # if its API address is new, the member reports it once it has the log
            if known.node_id == node_id or known.cluster_address == member.cluster_address:
                raise AlreadyExists(
                    f"{known.node_id} is a member at {known.cluster_address}: use another node id and address, or"
                    f" run `holdfast operator raft remove-peer {known.node_id}`"
                )
        if not self.admits(node_id):
            raise PermissionDenied(
                f"the leader's cluster.join_ids does not match {node_id}: add the node with"
                " `holdfast operator raft join`"
            )
        await self.loopback.check(member)
        await self._admitted(node_id)  # first, because the node stops asking once it is a member
        await self._raft.add_member(member, timeout_s=TIMEOUT_S)
        log.info("member_joined", member=node_id, address=member.cluster_address)
        self._event("member_joined", member=node_id, address=member.cluster_address)

    def _requested_member(self, node_id: str, payload: bytes) -> Member:
        try:
            request = msgspec.msgpack.decode(payload, type=JoinRequest)
        except MALFORMED:
            raise InvalidArgument("the join request is malformed") from None
        if request.cluster_name != self._config.cluster_name:
            raise FailedPrecondition(f"this cluster is named {self._config.cluster_name}: correct cluster_name")
        for field in ("cluster_address", "api_address"):
            address_of(msgspec.structs.asdict(request), field)
        return Member(
            node_id=node_id_of(node_id),
            cluster_address=request.cluster_address,
            api_address=request.api_address,
            voter=True,
        )


def defers_founding(config: NodeConfig) -> bool:
    """Return whether the node is the only initial member of a cluster that initializes itself.

    It starts with an empty log. Otherwise it would elect itself at once, and then reject the cluster that grew from it.
    """
    initial_ids = [member.node_id for member in config.cluster.initial_members]
    return config.initialize is not None and initial_ids == [config.node_id]


async def resolve_all(addresses: Iterable[str]) -> list[str]:
    """Return the distinct results of `_resolve`."""
    resolved = await asyncio.gather(*map(_resolve, addresses))
    return list(dict.fromkeys(address for group in resolved for address in group))


async def _resolve(address: str) -> list[str]:
    """Return every IP address of host:port, because one name may stand for all nodes, as a headless Service does.

    A name that does not resolve is returned unchanged, so that the failed connection reports it.
    """
    host, port = parse_address(address)
    try:
        async with asyncio.timeout(TIMEOUT_S):
            resolved = await NODE_NAMES.resolve_async(host, verified=True)
    except OSError, ValueError:
        return [address]
    hosts = sorted(resolved.addresses)[:ADDRESSES_MAX]
    return [f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}" for ip in hosts]
