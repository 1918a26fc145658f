"""Tests and repairs the addresses at which replicated clusters reach each other.

A secondary dials its primary, so nothing uses the secondary's address until a failover reverses the roles. The
secondary therefore has its primary call back, and reports the result to all of the primary's nodes.

A secondary takes a new address for its primary unasked only if it has never reached that primary in its tenure.
Otherwise a copy of the primary's disks that runs elsewhere could take it over, and so lift its own fence.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress

import msgspec
import structlog
from msgspec.structs import replace

from holdfast.cluster.peer.remote import OtherClusters
from holdfast.cluster.peer.tls import fingerprints
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import wire
from holdfast.cluster.replication.receiver import Receiver
from holdfast.cluster.replication.records import Mode, ReplicationState, Site
from holdfast.cluster.replication.remote_primary import PrimaryError, RemotePrimary
from holdfast.cluster.replication.source import Source
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.replication.state_writer import ReplicationStateWriter, reevaluated
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import FailedPrecondition

IDENTIFY, CALL_BACK, MOVED = "replication.identify", "replication.call_back", "replication.moved"

STEP_S = 5.0
CHECK_EVERY_S = 60.0
DIAL_S = 3.0
REDIAL_AFTER_S = 0.5
"""A secondary's followers trust a new primary a moment later than their leader does."""
CHECK_S = 10.0
CONNECTED_POLL_S = 0.05

_log = structlog.stdlib.get_logger(__name__)


class CallBack(msgspec.Struct, frozen=True):
    """Asks the primary to dial some nodes of a secondary. nodes: their addresses by ID."""

    secondary: str
    nodes: Mapping[str, str]


class CalledBack(msgspec.Struct, frozen=True):
    """The response to CallBack."""

    unreachable: Mapping[str, str]


class Moved(msgspec.Struct, frozen=True):
    """A promoted cluster's present addresses, for a secondary that has not reported since the promotion."""

    site: Site
    epoch: str


class Reachability(ReplicationStateWriter):
    """Both sides of the test and of the repair. site: returns this cluster's description."""

    def __init__(
        self,
        raft: RaftNode,
        network: OtherClusters,
        state_tracker: ReplicationStateTracker,
        source: Source,
        receiver: Receiver,
        site: Callable[[], Site],
        runtime: Runtime,
    ) -> None:
        super().__init__(raft, state_tracker, runtime)
        self._network = network
        self._source = source
        self._receiver = receiver
        self._site = site
        self._unreachable: Mapping[str, str] = {}
        self._checked: object = None
        """The primary, its tenure and this cluster's addresses at the last check."""
        self._reached_epoch = ""
        """The ID of the last tenure whose primary responded to a check."""
        self._due_s = 0.0
        network.serve_remote(IDENTIFY, self._on_identify)
        network.serve_remote(CALL_BACK, self._on_call_back)
        network.serve_remote(MOVED, self._on_moved)

    async def step(self) -> float:
        """On a secondary's leader: repeat the check when it is due, has failed, or no longer applies."""
        is_due = self._checked != self._subject() or self._unreachable or self._runtime.monotonic() >= self._due_s
        if is_due and self._raft.leader_term():
            await self.check()
        return STEP_S

    @asynccontextmanager
    async def _connect(self, site: Site) -> AsyncIterator[RemotePrimary]:
        remote = RemotePrimary(self._network, site, self._runtime.rng)
        try:
            yield remote
        finally:
            await remote.close()

    # The secondary's addresses

    @property
    def unreachable(self) -> Mapping[str, str]:
        """The addresses of this secondary's nodes that its primary could not reach at the last check, by node ID."""
        return self._unreachable if self._checked == self._subject() else {}

    def list_warnings(self) -> list[str]:
        """Return the result of the last check as warnings."""
        if not self.unreachable:
            return []
        nodes = ", ".join(f"{node_id} at {address}" for node_id, address in self.unreachable.items())
        warning = (
            f"The primary cannot reach {nodes}. After a failover, the old primary could not follow this cluster, which"
            " stop-writes-after would then make read-only. Correct `cluster.advertise` here, or the firewall."
        )
        return [warning]

    async def check(self) -> None:
        """Have the primary dial this secondary's running nodes. If it does not respond, keep the last result."""
        following, subject = self._state_tracker.following, self._subject()
        if following is None or following.primary is None or following.promoting:
            return
        running = {peer.member.node_id for peer in self._raft.status().peers if peer.connected}
        nodes = {node_id: address for node_id, address in self._site().nodes.items() if node_id in running}
        request = CallBack(following.secondary_id, nodes)
        with suppress(TimeoutError):
            async with asyncio.timeout(CHECK_S):
                unreachable = await self._ask_primary(request, subject)
            if unreachable is not None:
                if unreachable and unreachable != self.unreachable:
                    _log.warning("replication_secondary_unreachable", nodes=dict(unreachable))
                self._unreachable, self._checked = unreachable, subject
                self._reached_epoch = following.epoch.id
                self._due_s = self._runtime.monotonic() + CHECK_EVERY_S

    def _subject(self) -> object:
        following = self._state_tracker.following
        if following is None or following.primary is None:
            return None
        return following.primary.cluster_id, following.epoch.id, self._site().nodes

    async def _ask_primary(self, request: CallBack, subject: object) -> Mapping[str, str] | None:
        """Ask over the receiver's connection: a node accepts one session from each caller, and would end that one."""
        asked = None
        while self._raft.leader_term() and subject == self._subject():
            if (remote := self._receiver.primary) is None:  # a moment after an activation
                await asyncio.sleep(CONNECTED_POLL_S)
            elif remote is asked:  # a new description of the primary would have replaced the connection
                break
            elif (unreachable := await self._ask_nodes(asked := remote, request)) is not None:
                return unreachable
        return None

    async def _ask_nodes(self, remote: RemotePrimary, request: CallBack) -> Mapping[str, str] | None:
        streaming = remote.node  # it is asked first, because a lost node would use up the time
        for node in sorted(remote.nodes, key=lambda node: node != streaming):
            try:
                return (await remote.send_to_node(node, CALL_BACK, request, CalledBack, timeout_s=CHECK_S)).unreachable
            except PrimaryError:
                continue
        return None

    async def _on_call_back(self, caller: str, payload: bytes) -> bytes:
        request = wire.decode(payload, CallBack)
        _, secondary = self._source.require_secondary(request.secondary, caller)
        sites = (secondary.site, *secondary.downstream)

        async def is_reachable(node_id: str, address: str) -> bool:
            for pause_s in (0, REDIAL_AFTER_S):
                await asyncio.sleep(pause_s)
                if await self._identify(sites, node_id, address) is not None:
                    return True
            return False

        reached = await asyncio.gather(*(is_reachable(*node) for node in request.nodes.items()))
        nodes = zip(request.nodes.items(), reached, strict=True)
        return wire.encode(CalledBack(dict(node for node, is_reached in nodes if not is_reached)))

    async def _identify(self, expected: Sequence[Site], node_id: str, address: str) -> Site | None:
        """Return the description of the cluster at an address, or None unless it is one of the expected ones.

        TLS is not enough: where two clusters share a CA and node IDs, a loopback address leads to the caller itself.
        """
        authorities = "\n".join(dict.fromkeys(site.authority for site in expected))
        target = replace(expected[0], authority=authorities, nodes={node_id: address})
        async with self._connect(target) as remote:
            try:
                found = await remote.send_to_node(node_id, IDENTIFY, wire.Accepted(), Site, timeout_s=DIAL_S)
            except PrimaryError:
                return None
        return found if any(site.cluster_id == found.cluster_id for site in expected) else None

    async def _on_identify(self, _caller: str, _payload: bytes) -> bytes:
        return wire.encode(self._site())

    # The primary's addresses

    async def move_primary(self, mode: Mode, addresses: Sequence[str]) -> ReplicationState:
        """Continue with the same primary at new cluster addresses. Raises FailedPrecondition unless it is there."""
        primary = self._secondary(mode)[1].primary
        if primary is None:
            raise FailedPrecondition("this secondary has no primary: send a secondary token instead of addresses")

        async def identify(address: str) -> Site | None:
            for node_id in primary.nodes:  # in turn, because a second session to a node ends the first
                if (site := await self._identify((primary,), node_id, address)) is not None:
                    return site
            return None

        found = await asyncio.gather(*map(identify, dict.fromkeys(addresses)))
        for site in found:
            if site is not None and not set(addresses).isdisjoint(site.nodes.values()):
                return await self._store_primary_nodes(mode, site)
        advertised = sorted({address for site in found if site is not None for address in site.nodes.values()})
        if advertised:
            raise FailedPrecondition(
                f"the primary responded, but advertises {', '.join(advertised)}, and a secondary always uses those"
                " addresses: give one of them, or correct `cluster.advertise` at the primary"
            )
        raise FailedPrecondition(
            f"no known node of the primary {primary.name} responded at {', '.join(addresses)}: give its cluster"
            " address, not its API address. If all of its nodes were replaced, use a new secondary token"
        )

    @reevaluated
    async def _store_primary_nodes(self, mode: Mode, site: Site) -> ReplicationState:
        current, following = self._secondary(mode)
        primary = following.primary
        if primary is None or primary.cluster_id != site.cluster_id or following.promoting:
            raise FailedPrecondition("this cluster has left that primary meanwhile: see its replication status")
        if primary.nodes == site.nodes:
            return current
        _log.warning("replication_primary_moved", nodes=dict(site.nodes))
        return await self._store(current.with_following(replace(following, primary=replace(primary, nodes=site.nodes))))

    async def send_addresses(self, current: ReplicationState) -> None:
        """On a promoted cluster's leader: tell its addresses to the secondaries that have never reported to it."""
        if len(current.epochs) < 2:
            return
        message = Moved(self._site(), current.epoch.id)

        async def send(site: Site) -> None:
            async with self._connect(site) as remote:
                for node in remote.nodes:
                    with suppress(PrimaryError):
                        await remote.send_to_node(node, MOVED, message, wire.Accepted, timeout_s=DIAL_S)

        told = {*self._source.heard, *current.announce_to}
        await asyncio.gather(*(send(secondary.site) for secondary in current.secondaries if secondary.id not in told))

    async def _on_moved(self, caller: str, payload: bytes) -> bytes:
        message = wire.decode(payload, Moved)
        following, bookmark = self._state_tracker.following, self._receiver.bookmark
        if following is None or following.primary is None or not self._raft.leader_term():
            return wire.encode(wire.Accepted())
        _, proven, authority = caller.rpartition("@")
        is_from_primary = not proven or authority in fingerprints(following.primary.authority)
        has_copied = bookmark is not None and bookmark.epoch == following.epoch.id
        has_reached = has_copied or self._reached_epoch == following.epoch.id
        if is_from_primary and message.epoch == following.epoch.id and not has_reached:
            await self._store_primary_nodes(following.mode, message.site)
        return wire.encode(wire.Accepted())
