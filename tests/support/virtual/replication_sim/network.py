"""The links between the simulated clusters."""

import asyncio
import contextvars
import random
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING

from holdfast.cluster.peer.calls import Handler
from holdfast.cluster.peer.links import OnMessage, OnSession
from holdfast.proto.errors import OutcomeUnknown, Unavailable, Unimplemented

if TYPE_CHECKING:
    from support.virtual.replication_sim.cluster import Cluster

LATENCY_S_MAX = 0.25
PEER_LATENCY_S = 0.001


class Network:
    """Carries calls between clusters.

    cut: the pairs of clusters that cannot reach each other.
    silent: whether a call over a cut link times out, instead of failing immediately.
    on_message: called with the name of the call before each request or response is delivered.
    """

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self.clusters: dict[str, Cluster] = {}
        self.cut: set[frozenset[str]] = set()
        self.latency_s = 0.005
        self.peer_latency_s = PEER_LATENCY_S
        self.silent = False
        self.on_message: Callable[[str], None] = lambda _name: None

    def connects(self, first: str, second: str) -> bool:
        return frozenset((first, second)) not in self.cut

    async def call(self, caller: Endpoint, target: str, name: str, payload: bytes) -> bytes:
        """Deliver a request and its response. Both clusters must trust the other's CA, as with mutual TLS."""
        cluster = self.clusters[target]
        delivered = await self._transmit(caller.name, target, name)
        if not delivered or cluster.node is None or caller.authority not in cluster.node.endpoint.trusted:
            raise Unavailable(f"{target} is unreachable")
        if name not in cluster.node.endpoint.handlers:
            raise Unimplemented(f"the release of {target} lacks the call {name}")
        return await self._serve(caller.name, cluster, cluster.node.endpoint.handlers[name], name, payload)

    async def call_member(self, caller: str, target: str, name: str, payload: bytes) -> bytes:
        """Deliver a request and its response between the nodes of one cluster."""
        member = self.clusters[target]
        if not await self._transmit(caller, target, name) or member.node is None:
            raise Unavailable(f"{target} is unreachable")
        if name not in member.node.endpoint.member_handlers:
            raise Unimplemented(f"the release of {target} lacks the call {name}")
        return await self._serve(caller, member, member.node.endpoint.member_handlers[name], name, payload)

    async def _serve(self, caller: str, cluster: Cluster, handler: Handler, name: str, payload: bytes) -> bytes:
        serving = cluster.spawn(handler(caller, payload))
        await asyncio.wait({serving})  # a caller that gives up does not cancel the handler
        if serving.cancelled() or not await self._transmit(caller, cluster.name, name):
            raise OutcomeUnknown(f"the connection to {cluster} was lost")
        return serving.result()

    async def _transmit(self, caller: str, target: str, name: str) -> bool:
        await asyncio.sleep(self.latency_s * self._rng.uniform(0.5, 1.0))
        self.on_message(name)
        if self.silent and not self.connects(caller, target):
            await asyncio.Event().wait()
        return self.connects(caller, target)


class Endpoint:
    """Replaces the PeerNetwork of a node. It does not limit concurrent calls."""

    calls_max = 0

    def __init__(self, network: Network, name: str, authority: str) -> None:
        self._network = network
        self.name = name
        self.authority = authority.strip()
        self.trusted = ""
        self.handlers: dict[str, Handler] = {}
        self.member_handlers: dict[str, Handler] = {}
        self._peers: list[str] = []
        self._sessions: dict[str, Endpoint] = {}
        self._in_flight: defaultdict[str, deque[Callable[[], None]]] = defaultdict(deque)

    def count_busiest_calls(self) -> int:
        return 0

    def on_call_limit(self, _listener: Callable[[], None]) -> None:
        pass

    def reload_certificates(self) -> None:
        """Do nothing: there is no TLS."""

    async def identify(self, address: str) -> str:
        raise NotImplementedError(f"a simulated cluster has fixed members, so {address} cannot join")

    def trust(self, authorities: str) -> None:
        self.trusted = authorities

    def serve_remote(self, name: str, handler: Handler) -> None:
        self.handlers[name] = handler

    def remote(self, authorities: str, nodes: Mapping[str, str]) -> Connection:
        return Connection(self._network, self, tuple(nodes))

    # The other nodes of the same cluster

    def bind(self, *, on_message: OnMessage, on_connected: OnSession, on_disconnected: OnSession) -> None:
        self._on_message, self._on_connected, self._on_disconnected = on_message, on_connected, on_disconnected
        self._context = contextvars.copy_context()

    def set_peers(self, peers: Mapping[str, str], guests: Collection[str] = ()) -> None:
        self._peers = [name for name in peers if name != self.name]

    def open_sessions(self) -> None:
        """Connect to the peers that are running."""
        for name in self._peers:
            if (node := self._network.clusters[name].node) is not None:
                for first, second in ((self, node.endpoint), (node.endpoint, self)):
                    first._sessions[second.name] = second
                    first._context.run(first._on_connected, second.name)

    def close_sessions(self) -> None:
        for peer in self._sessions.values():
            del peer._sessions[self.name]
            peer._context.run(peer._on_disconnected, self.name)
        self._sessions.clear()

    def send(self, node_id: str, payload: bytes) -> bool:
        """Send a Raft message. Those that are in flight when either node crashes are lost."""
        peer = self._sessions.get(node_id)
        if peer is None:
            return False

        def deliver() -> None:
            peer._in_flight[self.name].popleft()()

        def receive() -> None:
            if self._sessions.get(node_id) is peer:
                peer._on_message(self.name, payload)

        peer._in_flight[self.name].append(receive)  # timers of the same instant fire in no fixed order
        asyncio.get_running_loop().call_later(self._network.peer_latency_s, deliver, context=peer._context)
        return True

    def serve(self, name: str, handler: Handler) -> None:
        self.member_handlers[name] = handler

    async def call(self, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        return await _within(timeout_s, node_id, self._network.call_member(self.name, node_id, name, payload))

    def serve_joining(self, name: str, handler: Handler) -> None:
        """Do nothing: no node joins."""

    async def start(self) -> None:
        """Do nothing: there is no socket."""

    async def stop(self) -> None:
        """Do nothing: there is no socket."""


class Connection:
    """A client for another cluster, whose node has the cluster's name."""

    def __init__(self, network: Network, caller: Endpoint, nodes: Sequence[str]) -> None:
        self._network = network
        self._caller = caller
        self.nodes = nodes

    async def call(self, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        return await _within(timeout_s, node_id, self._network.call(self._caller, node_id, name, payload))

    async def close(self) -> None:
        """Do nothing: there is no socket."""


async def _within(timeout_s: float, node_id: str, call: Awaitable[bytes]) -> bytes:
    try:
        async with asyncio.timeout(timeout_s):
            return await call
    except TimeoutError:
        raise OutcomeUnknown(f"{node_id} did not respond in time") from None
