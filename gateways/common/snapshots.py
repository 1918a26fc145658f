"""Streams snapshots to and from clients, for every protocol that supports it.

Any node accepts a restore. It receives and verifies the whole file, and then tells the leader where the file is.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, aclosing

import msgspec

from holdfast.cluster.snapshot.distribution import Distribution
from holdfast.cluster.snapshot.save import SnapshotMaker, SnapshotPart
from holdfast.core.pipeline.node_operations import ApprovalRequired
from holdfast.core.plugin import Caller, Operation
from holdfast.core.request import Request, Response

SNAPSHOT_PATH = "sys/storage/raft/snapshot"
FORCE_PATH = "sys/storage/raft/snapshot-force"
LOAD_PATH = "sys/storage/raft/snapshot-load"

STREAM_S_MAX = 6 * 3600.0
"""How long a snapshot may take to be sent or received."""

RESTORE_S = 590.0
"""How long the leader may take to restore a received file. Calls between nodes cannot take longer."""


class SnapshotStreams:
    """Saves and restores snapshots as streams.

    handle: sends a request to core (`Core.handle`).
    allowed: authorizes and audits an operation that the gateway performs itself (`Core.allowed`).
    """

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

    async def save(self, request: Request) -> AsyncGenerator[SnapshotPart]:
        """Yield the chunks of a snapshot of this node's state, once that is current.

        request: identifies the caller.
        """
        save_request = msgspec.structs.replace(request, operation=Operation.READ, path=SNAPSHOT_PATH)
        async with self._allowed(save_request), aclosing(self._maker.make()) as parts:
            async for part in parts:
                yield part

    async def restore(
        self,
        request: Request,
        parts: AsyncIterator[bytes],
        *,
        force: bool,
        drill: bool = False,
        skip_safety_copy: bool = False,
        revive: bool = False,
    ) -> Response:
        """Receive a snapshot and have the leader restore it. request: identifies the caller."""
        path = FORCE_PATH if force else SNAPSHOT_PATH
        restore_request = msgspec.structs.replace(request, operation=Operation.UPDATE, path=path, timeout_s=RESTORE_S)
        async with self._allowed(restore_request, asks=False):
            pass  # the leader authorizes the restore, with MFA; this check protects the local disk
        sha256 = await self._receive_file(parts)
        options = {"drill": drill, "skip_safety_copy": skip_safety_copy, "revive": revive}
        data = {"sha256": sha256.hex(), "holder": self._node_id, **{name: True for name in options if options[name]}}
        response = await self._handle(msgspec.structs.replace(restore_request, data=data))
        if response.wrap_info is not None:
            raise ApprovalRequired(response)
        return response

    async def load(self, request: Request, parts: AsyncIterator[bytes]) -> str:
        """Receive a snapshot without restoring it, and return the id by which `sys/kv/restore` can read it."""
        async with self._allowed(msgspec.structs.replace(request, operation=Operation.UPDATE, path=LOAD_PATH)):
            return (await self._receive_file(parts)).hex()

    async def _receive_file(self, parts: AsyncIterator[bytes]) -> bytes:
        """Receive the file, store it durably, verify it, and return its SHA-256."""
        work = self._distribution.work
        spool = self._distribution.spool
        incoming = await work(spool.begin)
        try:
            while (part := await anext(parts, None)) is not None:
                await work(lambda part=part: spool.check_disk_space(2 * len(part)))  # type: ignore[misc]
                await work(lambda part=part: incoming.write(part))  # type: ignore[misc]
            return await work(incoming.keep)
        finally:
            await work(incoming.drop)
