"""A secondary's client for its primary. It uses one node at a time, and fails over to the next."""

import random  # noqa: TID251 - for the type; the generator is passed in
from collections.abc import Sequence

import msgspec

from holdfast.cluster.peer.remote import OtherClusters
from holdfast.cluster.replication import wire
from holdfast.cluster.replication.records import Site
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Unavailable
from holdfast.storage.feature_level import FLOOR_LEVEL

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
    """Connections to the nodes of another cluster. Call `close` after use.

    It neither returns data from a primary below the floor, nor sends a write to one, which would misread it.
    """

    def __init__(self, network: OtherClusters, site: Site, rng: random.Random) -> None:
        self.site = site
        self._cluster = network.remote(site.authority, site.nodes)
        self._order = list(self._cluster.nodes)
        rng.shuffle(self._order)
        self.leader = self._order[0]
        """The last known leader."""
        self.received_bytes = 0
        self._is_at_floor = False
        """Whether the latest response with a feature level had at least the floor."""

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
        if isinstance(question, wire.Propose) and not self._is_at_floor:
            await self._ask_for_level(node, question, timeout_s)
        try:
            encoded = await self._cluster.call(node, name, wire.encode(question), timeout_s=timeout_s)
            self.received_bytes += len(encoded)
            response = wire.decode(encoded, form)
            if isinstance(response, wire.Pulled | wire.Compared | wire.Records):
                self._check_level(response.at.feature_level)
        except HoldfastError as error:
            raise PrimaryError(node, error) from None
        return response

    async def _ask_for_level(self, node: str, write: wire.Propose, timeout_s: float) -> None:
        """Pull from a position that no log has. The response has no changes, but the primary's feature level."""
        pull = wire.Pull(secondary=write.secondary, epoch=write.epoch, index=0, digest=b"", bytes_max=0, wait_ms=0)
        await self.send_to_node(node, wire.PULL, pull, wire.Pulled, timeout_s=timeout_s)

    def _check_level(self, level: int) -> None:
        self._is_at_floor = level >= FLOOR_LEVEL
        if not self._is_at_floor:
            raise FailedPrecondition(
                f"the primary is at feature level {level}, and this secondary replicates only from level"
                f" {FLOOR_LEVEL:d}: upgrade the primary. If it runs 0.9.0, run `holdfast operator feature-level raise`"
                " there"
            )

    async def close(self) -> None:
        """Close all connections."""
        await self._cluster.close()
