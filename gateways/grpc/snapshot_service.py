"""holdfast.v1.SnapshotService: saves and restores snapshots of the cluster."""
# ruff: noqa: N802 - method names are the protocol's

import hashlib
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from holdfast.core.plugin import Operation
from holdfast.gateways.common.call import Call, request_of
from holdfast.gateways.common.snapshots import LOAD_PATH, SNAPSHOT_PATH, STREAM_S_MAX, SnapshotStreams
from holdfast.gateways.grpc.operator_calls import Handle, ask, to_message
from holdfast.gateways.grpc.rpc import rpc, streaming_rpc
from holdfast.proto.errors import InvalidArgument
from holdfast.proto.snapshot_file import SnapshotMetadata, check_of
from holdfast.proto.v1 import snapshot_pb2 as pb


class SnapshotService:
    """The node that receives a save request serves it from its own state. The leader performs restores."""

    def __init__(self, handle: Handle, streams: SnapshotStreams) -> None:
        self._handle = handle
        self._streams = streams

    @streaming_rpc(lasts_s=STREAM_S_MAX)
    async def SaveSnapshot(
        self, message: pb.SaveSnapshotRequest, call: Call
    ) -> AsyncGenerator[pb.SaveSnapshotResponse]:
        offset = 0
        digest = hashlib.sha256()
        metadata: SnapshotMetadata | None = None
        request = request_of(call, Operation.READ, SNAPSHOT_PATH)
        async with aclosing(self._streams.save(request)) as parts:
            async for saved_part in parts:
                part = pb.SaveSnapshotResponse(
                    offset=offset, data=saved_part.data, check=check_of(offset, saved_part.data)
                )
                if metadata is None:
                    metadata = saved_part.metadata
                    part.expected_bytes = saved_part.expected_bytes
                digest.update(saved_part.data)
                offset += len(saved_part.data)
                yield part
        assert metadata is not None, "a file has a head"
        saved = pb.SavedSnapshot(
            size=offset,
            sha256=digest.digest(),
            index=metadata.index,
            term=metadata.term,
            node_id=metadata.node_id,
        )
        yield pb.SaveSnapshotResponse(offset=offset, saved=saved)

    @streaming_rpc(lasts_s=STREAM_S_MAX)
    async def RestoreSnapshot(
        self, messages: AsyncIterator[pb.RestoreSnapshotRequest], call: Call
    ) -> pb.RestoreSnapshotResponse:
        options = await anext(messages, None)
        if options is None or options.WhichOneof("part") not in ("options", "drill_options"):
            raise InvalidArgument("the first message of a restore must contain its options", field="options")
        request = request_of(call, Operation.UPDATE, SNAPSHOT_PATH)
        drill = options.HasField("drill_options")
        chosen = options.drill_options if drill else options.options
        done = await self._streams.restore(
            request,
            _parts(messages),
            force=chosen.force,
            drill=drill,
            skip_safety_copy=chosen.skip_safety_copy,
            revive=chosen.revive,
        )
        return to_message(pb.RestoreSnapshotResponse, done.data or {})

    @streaming_rpc(lasts_s=STREAM_S_MAX)
    async def LoadSnapshot(
        self, messages: AsyncIterator[pb.LoadSnapshotRequest], call: Call
    ) -> pb.LoadSnapshotResponse:
        request = request_of(call, Operation.UPDATE, LOAD_PATH)
        return pb.LoadSnapshotResponse(snapshot_id=await self._streams.load(request, _parts(messages)))

    @rpc
    async def ListSnapshots(self, message: pb.ListSnapshotsRequest, call: Call) -> pb.ListSnapshotsResponse:
        path = "sys/storage/raft/snapshot-auto/status/default"
        return to_message(pb.ListSnapshotsResponse, await ask(self._handle, call, Operation.READ, path))


async def _parts(messages: AsyncIterator[pb.RestoreSnapshotRequest | pb.LoadSnapshotRequest]) -> AsyncIterator[bytes]:
    """Yield the uploaded chunks. Raises InvalidArgument if a chunk is missing or corrupt."""
    offset = 0
    async for message in messages:
        part = message.data
        if not message.HasField("data") or part.offset != offset:
            raise InvalidArgument("a chunk of the snapshot is missing or out of order", field="offset")
        if part.check != check_of(part.offset, part.data):
            raise InvalidArgument("a chunk of the snapshot was corrupted in transit; retry", field="check")
        offset += len(part.data)
        yield part.data
