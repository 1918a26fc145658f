"""The links between the simulated clusters."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from holdfast.cluster.peer.calls import Handler
from holdfast.proto.errors import OutcomeUnknown, Unavailable

if TYPE_CHECKING:
    from support.replication_sim.cluster import Cluster

LATENCY_S_MAX = 0.25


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
        handler = cluster.node.endpoint.handlers[name]
        serving = cluster.spawn(handler(caller.name, payload))
        await asyncio.wait({serving})  # a caller that gives up does not cancel the handler
        if serving.cancelled() or not await self._transmit(caller.name, target, name):
            raise OutcomeUnknown(f"the connection to {target} was lost")
        return serving.result()

    async def _transmit(self, caller: str, target: str, name: str) -> bool:
        await asyncio.sleep(self.latency_s * self._rng.uniform(0.5, 1.0))
        self.on_message(name)
        if self.silent and not self.connects(caller, target):
            await asyncio.Event().wait()
        return self.connects(caller, target)


class Endpoint:
    """Replaces the PeerNetwork of a cluster's only node."""

    def __init__(self, network: Network, name: str, authority: str) -> None:
        self._network = network
        self.name = name
        self.authority = authority.strip()
        self.trusted = ""
        self.handlers: dict[str, Handler] = {}

    def trust(self, authorities: str) -> None:
        self.trusted = authorities

    def serve_remote(self, name: str, handler: Handler) -> None:
        self.handlers[name] = handler

    def remote(self, authorities: str, nodes: Mapping[str, str]) -> Connection:
        return Connection(self._network, self, tuple(nodes))

    def bind(self, **callbacks: Any) -> None:
        """Do nothing: the node has no Raft peers."""

    def set_peers(self, peers: Mapping[str, str], guests: Collection[str] = ()) -> None:
        assert set(peers) <= {self.name}

    def serve(self, name: str, handler: Handler) -> None:
        """Do nothing: no other member calls."""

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
        try:
            async with asyncio.timeout(timeout_s):
                return await self._network.call(self._caller, node_id, name, payload)
        except TimeoutError:
            raise OutcomeUnknown(f"{node_id} did not respond in time") from None

    async def close(self) -> None:
        """Do nothing: there is no socket."""
