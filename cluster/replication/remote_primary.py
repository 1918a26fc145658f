"""The nodes of the primary, as a secondary's leader asks them: one at a time, another one when that fails."""

from __future__ import annotations

import random  # noqa: TID251 - for the type; the generator is passed in
from collections.abc import Sequence
from typing import TypeVar

import msgspec

from holdfast.cluster.peer.remote import OtherClusters
from holdfast.cluster.replication import wire
from holdfast.cluster.replication.records import Site
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Unavailable

M = TypeVar("M", bound=msgspec.Struct)

ANSWER_S = 20.0
"""How long a node may take to answer, beside the time that it is to wait for news."""


class PrimaryError(Exception):
    """A node of the primary did not answer, or refused. What it raised is no error of this node, a Fatal least of all.

    refused: by the primary itself, so that no other node would say anything else.
    may_have_arrived: whether the question did."""

    def __init__(self, node_id: str, error: HoldfastError) -> None:
        super().__init__(f"{node_id}: {error.message}")
        self.error = error
        self.refused = isinstance(error, FailedPrecondition)
        self.may_have_arrived = not isinstance(error, Unavailable)


class RemotePrimary:
    """See the module. To be closed."""

    def __init__(self, network: OtherClusters, site: Site, rng: random.Random) -> None:
        self.site = site
        self._cluster = network.remote(site.authority, site.nodes)
        self._order = list(self._cluster.nodes)
        rng.shuffle(self._order)
        self.leader = self._order[0]
        """The node that led when somebody last asked for that."""
        self.received_bytes = 0

    @property
    def nodes(self) -> Sequence[str]:
        """All of them."""
        return self._cluster.nodes

    @property
    def node(self) -> str:
        """The one that is asked."""
        return self._order[0]

    @property
    def leader_first(self) -> Sequence[str]:
        """All of them, the one that probably leads before the others."""
        return sorted(self._order, key=lambda node: node != self.leader)

    def turn(self) -> None:
        """Ask the next one from now on."""
        self._order.append(self._order.pop(0))

    async def ask(self, name: str, question: msgspec.Struct, form: type[M], *, wait_s: float = 0.0) -> M:
        """What the node answers that is asked at present. Raises PrimaryTrouble, and asks another one then."""
        node = self.node
        try:
            return await self.ask_node(node, name, question, form, timeout_s=ANSWER_S + wait_s)
        except PrimaryError:
            if node == self.node:
                self.turn()
            raise

    async def ask_node(self, node: str, name: str, question: msgspec.Struct, form: type[M], *, timeout_s: float) -> M:
        """What a certain node answers. Raises PrimaryTrouble."""
        try:
            answer = await self._cluster.call(node, name, wire.encode(question), timeout_s=timeout_s)
            self.received_bytes += len(answer)
            return wire.decode(answer, form)
        except HoldfastError as error:
            raise PrimaryError(node, error) from None

    async def close(self) -> None:
        """End all sessions."""
        await self._cluster.close()
