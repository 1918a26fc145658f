"""The links between clusters, which a test can cut or make lossy."""

import asyncio
import random
from collections.abc import Mapping, Sequence

from holdfast.cluster.peer.calls import Handler
from holdfast.proto.errors import OutcomeUnknown, Unavailable


class World:
    """The links between clusters.

    cut: the partitioned pairs.
    loss: the fraction of requests and responses that is lost.
    """

    def __init__(self, seed: int = 0) -> None:
        self.random = random.Random(seed)
        self.ends: dict[tuple[str, str], End] = {}
        self.cut: set[frozenset[str]] = set()
        self.loss = 0.0

    async def carry(self, caller: End, authority: str, node_id: str, name: str, payload: bytes) -> bytes:
        await asyncio.sleep(self.random.uniform(0.001, 0.01))
        called = self.ends.get((authority, node_id))
        lost = self.random.random() < self.loss or frozenset((caller.authority, authority)) in self.cut
        if called is None or lost or caller.authority not in called.trusted:
            raise Unavailable("cannot be reached")
        answer = await called.handlers[name](caller.node_id, payload)
        await asyncio.sleep(self.random.uniform(0.001, 0.01))
        if self.random.random() < self.loss or frozenset((caller.authority, authority)) in self.cut:
            raise OutcomeUnknown("the answer was lost")
        return answer


class End:
    """Implements OtherClusters for one node. A cluster's name serves as its CA."""

    def __init__(self, world: World, authority: str, node_id: str) -> None:
        self.world, self.authority, self.node_id = world, authority, node_id
        self.trusted: set[str] = set()
        self.handlers: dict[str, Handler] = {}

    def trust(self, authorities: str) -> None:
        self.trusted = set(authorities.split())

    def serve_remote(self, name: str, handler: Handler) -> None:
        self.handlers[name] = handler

    def remote(self, authorities: str, nodes: Mapping[str, str]) -> Way:
        return Way(self, authorities, nodes)


class Way:
    """Implements OtherCluster."""

    def __init__(self, end: End, authority: str, nodes: Mapping[str, str]) -> None:
        self._end, self._authority, self._nodes = end, authority, nodes
        self._calls: set[asyncio.Task[bytes]] = set()

    @property
    def nodes(self) -> Sequence[str]:
        return tuple(self._nodes)

    async def call(self, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        carried = self._end.world.carry(self._end, self._authority, node_id, name, payload)
        try:
            async with asyncio.timeout(timeout_s):
                return await carried
        except TimeoutError:
            raise OutcomeUnknown("no answer in time") from None

    async def close(self) -> None:
        """Do nothing: there is no connection."""
