"""Calls between the nodes of different clusters: the interfaces and the client."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Protocol

from holdfast.cluster.peer.call_client import CallLink
from holdfast.cluster.peer.calls import Handler
from holdfast.proto.errors import Unavailable


class OtherCluster(Protocol):
    """A client for another cluster, any of whose nodes can serve a call. It must be closed."""

    @property
    def nodes(self) -> Sequence[str]:
        """The ids of the cluster's nodes."""
        ...

    async def call(self, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        """Call a node, as `PeerCalls.call` describes."""
        ...

    async def close(self) -> None:
        """Close all sessions. Pending calls fail."""
        ...


class OtherClusters(Protocol):
    """Calls between clusters. PeerNetwork implements and documents the methods."""

    def trust(self, authorities: str) -> None: ...

    def serve_remote(self, name: str, handler: Handler) -> None: ...

    def remote(self, authorities: str, nodes: Mapping[str, str]) -> OtherCluster: ...


class RemoteCluster:
    """An OtherCluster over the peer port, created by `PeerNetwork.remote`."""

    def __init__(self, links: Mapping[str, CallLink]) -> None:
        self._links = links

    @property
    def nodes(self) -> Sequence[str]:
        return tuple(self._links)

    async def call(self, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        link = self._links.get(node_id)
        if link is None:
            raise Unavailable(f"Node {node_id} is not a known node of the other cluster.")
        return await link.call(name, payload, timeout_s)

    async def close(self) -> None:
        await asyncio.gather(*(link.close("stopping") for link in self._links.values()))
