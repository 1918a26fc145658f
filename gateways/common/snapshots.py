"""The state of the cluster as a stream of bytes, and back, for every protocol that can carry one.

Any node may be asked for a restore. That one takes the file in, whole and verified, before the leader is informed where
it is.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, aclosing

import msgspec

from holdfast.cluster.snapshot.distribution import Distribution
from holdfast.cluster.snapshot.save import Made, SnapshotMaker
from holdfast.core.pipeline.node_operations import Waits
from holdfast.core.plugin import Caller, Operation
from holdfast.core.request import Request, Response

SNAPSHOT_PATH = "sys/storage/raft/snapshot"
FORCE_PATH = "sys/storage/raft/snapshot-force"

STREAM_S_MAX = 6 * 3600.0
"""How long a snapshot may take to be sent or received."""

RESTORE_S = 590.0
"""How long the leader may take to restore a file that a node has taken in; calls between nodes may not take longer."""


class SnapshotStreams:
    """handle, allowed: see Core."""

    def __init__(
        self,
        node_id: str,
        *,
        handle: Callable[[Request], Awaitable[Response]],
        allowed: Callable[..., AbstractAsyncContextManager[Caller]],
        maker: SnapshotMaker,
        distribution: Distribution,
    ) -> None:
        self._node_id = node_id
        self._handle = handle
        self._allowed = allowed
        self._maker = maker
        self._distribution = distribution

    async def save(self, request: Request) -> AsyncGenerator[Made]:
        """The file, in parts, of this node's own state, once that is known to be current. request: who asks."""
        asked = msgspec.structs.replace(request, operation=Operation.READ, path=SNAPSHOT_PATH)
        async with self._allowed(asked), aclosing(self._maker.make()) as parts:
            async for made in parts:
                yield made

    async def restore(self, request: Request, parts: AsyncIterator[bytes], *, force: bool) -> Response:
        """Take a file in, and have the leader restore it. request: who asks."""
        path = FORCE_PATH if force else SNAPSHOT_PATH
        asked = msgspec.structs.replace(request, operation=Operation.UPDATE, path=path, timeout_s=RESTORE_S)
        async with self._allowed(asked, asks=False):
            pass  # the leader decides, codes included; but who may not restore does not fill this node's disk either
        sha256 = await self._take_in(parts)
        data = {"sha256": sha256.hex(), "holder": self._node_id}
        answer = await self._handle(msgspec.structs.replace(asked, data=data))
        if answer.wrap_info is not None:
            raise Waits(answer)
        return answer

    async def _take_in(self, parts: AsyncIterator[bytes]) -> bytes:
        """The file, durable and verified; its SHA-256."""
        work, spool = self._distribution.work, self._distribution.spool
        incoming = await work(spool.begin)
        try:
            while (part := await anext(parts, None)) is not None:
                await work(lambda part=part: spool.check_room(2 * len(part)))  # type: ignore[misc]
                await work(lambda part=part: incoming.write(part))  # type: ignore[misc]
            return await work(incoming.keep)
        finally:
            await work(incoming.drop)
