"""A secondary's client for its primary. It uses one node at a time, and fails over to the next."""

import random  # noqa: TID251 - for the type; the generator is passed in
from collections.abc import Sequence

import msgspec

from holdfast.cluster.peer.remote import OtherClusters
from holdfast.cluster.replication import wire
from holdfast.cluster.replication.records import Site
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Unavailable

RESPONSE_TIMEOUT_S = 20.0
"""The timeout for a response from the primary, in seconds, in addition to the long-poll time."""


class PrimaryError(Exception):
    """A node of the primary was unreachable or returned an error. The error is wrapped so that it is never mistaken for
    a local one, especially a Fatal.

    rejected: the primary rejected the request, so another node would too.
    may_have_arrived: whether the node may have received the request.
    """

    def __init__(self, node_id: str, error: HoldfastError) -> None:
        super().__init__(f"{node_id}: {error.message}")
        self.error = error
        self.rejected = isinstance(error, FailedPrecondition)
        self.may_have_arrived = not isinstance(error, Unavailable)


class RemotePrimary:
    """Connections to the nodes of another cluster. Call `close` after use."""

    def __init__(self, network: OtherClusters, site: Site, rng: random.Random) -> None:
        self.site = site
        self._cluster = network.remote(site.authority, site.nodes)
        self._order = list(self._cluster.nodes)
        rng.shuffle(self._order)
        self.leader = self._order[0]
        """The last known leader."""
        self.received_bytes = 0

    @property
    def nodes(self) -> Sequence[str]:
        """The IDs of all nodes of the primary cluster."""
        return self._cluster.nodes

    @property
    def node(self) -> str:
        """The node that currently receives the requests."""
        return self._order[0]

    @property
    def leader_first(self) -> Sequence[str]:
        """The IDs of all nodes, starting with the last known leader."""
        return sorted(self._order, key=lambda node: node != self.leader)

    def turn(self) -> None:
        """Send further requests to the next node of the primary cluster."""
        self._order.append(self._order.pop(0))

    async def ask[M: msgspec.Struct](
        self, name: str, question: msgspec.Struct, form: type[M], *, wait_s: float = 0.0
    ) -> M:
        """Send a request to the current node. On failure, switch to the next node and raise PrimaryError."""
        node = self.node
        try:
            return await self.send_to_node(node, name, question, form, timeout_s=RESPONSE_TIMEOUT_S + wait_s)
        except PrimaryError:
            if node == self.node:
                self.turn()
            raise

    async def send_to_node[M: msgspec.Struct](
        self, node: str, name: str, question: msgspec.Struct, form: type[M], *, timeout_s: float
    ) -> M:
        """Send a request to a specific node. Raises PrimaryError."""
        try:
            response = await self._cluster.call(node, name, wire.encode(question), timeout_s=timeout_s)
            self.received_bytes += len(response)
            return wire.decode(response, form)
        except HoldfastError as error:
            raise PrimaryError(node, error) from None

    async def close(self) -> None:
        """Close all connections."""
        await self._cluster.close()
