"""Saves and restores snapshots through the streaming calls of SnapshotService."""

import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from datetime import UTC, datetime
from io import BufferedReader
from pathlib import Path
from typing import Any, BinaryIO, cast

import grpc

from holdfast.client.api import Run
from holdfast.client.calls.call import Call
from holdfast.client.retry import Effect
from holdfast.client.session import ClientState
from holdfast.client.snapshot_files import SnapshotInfo, inspect, new_file
from holdfast.client.transport.grpc_errors import LocalError, RpcFailure
from holdfast.proto.errors import Unavailable
from holdfast.proto.snapshot_archive import extract
from holdfast.proto.snapshot_file import STREAMED_FORMAT, check_of
from holdfast.proto.v1 import snapshot_pb2 as pb

_SERVICE = "/holdfast.v1.SnapshotService/"
STREAM_S_MAX = 6 * 3600.0
PART_BYTES = 256 * 1024

Progress = Callable[[int, int], None]
"""A callback that receives the bytes transferred so far and the approximate total."""


@dataclass(frozen=True)
class SavedSnapshot:
    """A saved and verified snapshot file. `node_id` is the node that served it."""

    path: Path
    info: SnapshotInfo
    node_id: str


@dataclass(frozen=True)
class RestoredState:
    """The result of a restore.

    index: the log index of the restore.
    keys_replaced: every node is now sealed and needs the snapshot's key shares.
    prepared: the nodes that had the snapshot when the restore took effect. The `unprepared` nodes fetch it
        automatically.
    """

    index: int
    snapshot_index: int
    keys_replaced: bool
    prepared: tuple[str, ...]
    unprepared: tuple[str, ...]
    drill: bool = False
    """Whether the cluster is now in a drill."""
    safety_copy: str = ""
    """Where the replaced state is, and how to return to it; empty if no safety copy was saved."""
    warnings: tuple[str, ...] = ()
    """What the operator must know about the restored data."""
    kept_count: int = 0
    """The number of removals and revocations since the snapshot that stay in effect."""


@dataclass(frozen=True)
class StoredSnapshot:
    """A scheduled snapshot."""

    name: str
    size: int
    created: datetime
    index: int


@dataclass(frozen=True)
class StoredSnapshots:
    """The scheduled snapshots, and their location: a directory on the leader, or s3://bucket/prefix."""

    target: str
    snapshots: tuple[StoredSnapshot, ...]


def _no_progress(_done: int, _expected: int) -> None:
    pass


class Snapshots:
    """Saves, restores and lists snapshots. Every call needs a token with `sudo` on its path.

    run: executes a unary call.
    channel: returns the connection to an address.
    clock: returns monotonic seconds.
    sleep: waits for the given number of seconds.
    intercept: returns the context in which a streaming call runs.
    """

    def __init__(
        self,
        run: Run,
        state: ClientState,
        channel: Callable[[str], grpc.Channel],
        *,
        clock: Callable[[], float],
        sleep: Callable[[float], None],
        intercept: Callable[[Call[Any]], AbstractContextManager[object]] = nullcontext,
    ) -> None:
        self._run = run
        self._state = state
        self._channel = channel
        self._clock = clock
        self._sleep = sleep
        self._intercept = intercept

    def save(self, path: str | Path, *, replace: bool = False, progress: Progress = _no_progress) -> SavedSnapshot:
        """Save a snapshot of the cluster's current state to a new file. On failure, no file is left behind.

        The node verifies what it sends, and the file is read back and verified before it gets its final name. `replace`
        allows overwriting an existing file. Raises LocalError, besides the errors of any call.

            client.snapshots.save("holdfast.hfsnap").info.metadata.index
        """
        path = Path(path)
        with new_file(path, replace=replace) as new:

            def begin() -> Callable[[bytes], object]:
                new.begin_again()
                return new.file.write

            saved = self._download(begin, progress)
            new.sync()
            info = inspect(new.temporary)
            if (info.size, info.sha256) != (saved.size, saved.sha256.hex()):
                raise LocalError(
                    f"{path}: the data read back from disk differs from what the node sent. Check the disk.",
                    field="file",
                )
            new.keep()
        return SavedSnapshot(path, info, saved.node_id)

    def stream(self, output: BinaryIO, *, progress: Progress = _no_progress) -> None:
        """Write a snapshot to a stream, such as a pipe, and verify its checksums. Discard the output after an error.

        Raises Unavailable if the transfer is interrupted, and LocalError, besides the errors of any call.

            client.snapshots.stream(io.BytesIO())
        """
        has_written = False

        def write(data: bytes) -> None:
            nonlocal has_written
            has_written = has_written or bool(data)
            try:
                output.write(data)
                output.flush()
            except OSError as error:
                raise LocalError(f"The snapshot cannot be written: {error.strerror or error}.", field="file") from error

        def begin() -> Callable[[bytes], object]:
            if has_written:
                raise Unavailable("the snapshot stream was interrupted; discard the output and retry")
            return write

        self._download(begin, progress)

    def restore(
        self,
        path: str | Path,
        *,
        force: bool = False,
        drill: bool = False,
        skip_safety_copy: bool = False,
        revive: bool = False,
        progress: Progress = _no_progress,
    ) -> RestoredState:
        """Replace the state of the whole cluster with a snapshot. All later writes are lost on every node.

        The file is verified first, both locally and by the node. `force` allows a snapshot whose keys differ from the
        cluster's, which seals all nodes. `drill` puts the cluster into a drill, in which it does not act as production.
        The leader first saves a safety copy of the current state, unless `skip_safety_copy` is set. People who were
        removed since the snapshot stay removed, and revoked credentials stay revoked, unless `revive` is set.

        Raises LocalError for a damaged file, FailedPrecondition if the keys differ, and OutcomeUnknown, besides the
        errors of any call.

            client.snapshots.restore("holdfast.hfsnap")
        """
        inspect(Path(path))
        chosen = pb.RestoreOptions(force=force, skip_safety_copy=skip_safety_copy, revive=revive)
        return self._send_file(Path(path), chosen, drill=drill, progress=progress)

    def load(self, path: str | Path, *, progress: Progress = _no_progress) -> str:
        """Upload a snapshot without restoring it, and return its id for the `snapshot` parameter of sys/kv/restore.

        The cluster keeps the file for an hour. Raises LocalError for a damaged file, besides the errors of any call.

            snapshot_id = client.snapshots.load("holdfast.hfsnap")
        """
        inspect(Path(path))
        call = Call(
            _SERVICE + "LoadSnapshot", pb.LoadSnapshotRequest(), pb.LoadSnapshotResponse, _identity, Effect.READ
        )

        def attempt(address: str, metadata: tuple[tuple[str, str], ...]) -> pb.LoadSnapshotResponse:
            send = self._channel(address).stream_unary(
                call.method,
                request_serializer=pb.LoadSnapshotRequest.SerializeToString,
                response_deserializer=pb.LoadSnapshotResponse.FromString,
            )
            with Path(path).open("rb") as file:
                messages = (pb.LoadSnapshotRequest(data=part) for part in _parts(file, progress))
                return send(messages, timeout=STREAM_S_MAX, metadata=metadata)

        return str(self._attempts(call, attempt).snapshot_id)

    def list(self) -> StoredSnapshots:
        """Return the leader's scheduled snapshots, newest first.

        newest = client.snapshots.list().snapshots[0]
        """
        return self._run(
            Call(_SERVICE + "ListSnapshots", pb.ListSnapshotsRequest(), pb.ListSnapshotsResponse, _stored, Effect.READ)
        )

    def _download(self, begin: Callable[[], Callable[[bytes], object]], progress: Progress) -> pb.SavedSnapshot:
        """Receive a snapshot. begin: called before each attempt; returns the function that writes its data."""
        request = pb.SaveSnapshotRequest(format_max=STREAMED_FORMAT)
        call = Call(_SERVICE + "SaveSnapshot", request, pb.SaveSnapshotResponse, _identity, Effect.READ)

        def attempt(address: str, metadata: tuple[tuple[str, str], ...]) -> pb.SavedSnapshot:
            write = begin()
            stream = self._channel(address).unary_stream(
                call.method,
                request_serializer=pb.SaveSnapshotRequest.SerializeToString,
                response_deserializer=pb.SaveSnapshotResponse.FromString,
            )(request, timeout=STREAM_S_MAX, metadata=metadata)
            try:
                return _receive(stream, write, progress)
            finally:
                stream.cancel()

        return cast("pb.SavedSnapshot", self._attempts(call, attempt))

    def _send_file(self, path: Path, chosen: pb.RestoreOptions, *, drill: bool, progress: Progress) -> RestoredState:
        options = (
            pb.RestoreSnapshotRequest(drill_options=chosen) if drill else pb.RestoreSnapshotRequest(options=chosen)
        )
        call = Call(_SERVICE + "RestoreSnapshot", options, pb.RestoreSnapshotResponse, _identity, Effect.ONCE)

        def attempt(address: str, metadata: tuple[tuple[str, str], ...]) -> pb.RestoreSnapshotResponse:
            send = self._channel(address).stream_unary(
                call.method,
                request_serializer=pb.RestoreSnapshotRequest.SerializeToString,
                response_deserializer=pb.RestoreSnapshotResponse.FromString,
            )
            with path.open("rb") as file:
                return send(_messages(options, file, progress), timeout=STREAM_S_MAX, metadata=metadata)

        done = self._attempts(call, attempt)
        return RestoredState(
            done.index,
            done.snapshot_index,
            done.keys_replaced,
            tuple(done.prepared),
            tuple(done.unprepared),
            done.drill,
            done.safety_copy,
            tuple(done.warnings),
            done.kept_count,
        )

    def _attempts(self, call: Call[Any], attempt: Callable[[str, tuple[tuple[str, str], ...]], Any]) -> Any:
        with self._intercept(call):
            session = self._state.begin(call, self._clock())
            while True:
                chosen = session.attempt(self._clock())
                try:
                    result = attempt(chosen.address, chosen.metadata)
                except grpc.RpcError as problem:
                    failure = cast("RpcFailure", problem)
                else:
                    session.succeeded()
                    return result
                self._sleep(session.failed(self._clock(), failure))


def _identity(response: Any) -> Any:
    return response


def _stored(response: pb.ListSnapshotsResponse) -> StoredSnapshots:
    snapshots = (
        StoredSnapshot(entry.name, entry.size, datetime.fromtimestamp(entry.created, UTC), entry.index)
        for entry in response.snapshots
    )
    return StoredSnapshots(response.target, tuple(snapshots))


def _receive(
    stream: Iterator[pb.SaveSnapshotResponse], write: Callable[[bytes], object], progress: Progress
) -> pb.SavedSnapshot:
    offset, expected, digest = 0, 0, hashlib.sha256()
    for message in stream:
        expected = message.expected_bytes or expected
        if message.offset != offset or (message.data and message.check != check_of(offset, message.data)):
            raise Unavailable("a chunk of the snapshot was damaged in transit; retry")
        if message.HasField("saved"):
            if (message.saved.size, message.saved.sha256) != (offset, digest.digest()):
                raise Unavailable("the received snapshot does not match the node's checksum; retry")
            return message.saved
        write(message.data)
        digest.update(message.data)
        offset += len(message.data)
        progress(offset, max(expected, offset))
    raise Unavailable("the snapshot stream ended before the node had verified it; retry")


def _messages(
    options: pb.RestoreSnapshotRequest, file: BufferedReader, progress: Progress
) -> Iterator[pb.RestoreSnapshotRequest]:
    yield options
    for part in _parts(file, progress):
        yield pb.RestoreSnapshotRequest(data=part)


def _parts(file: BufferedReader, progress: Progress) -> Iterator[pb.RestorePart]:
    size, offset = os.fstat(file.fileno()).st_size, 0
    snapshot = extract(file)
    while data := snapshot.read(PART_BYTES):
        yield pb.RestorePart(offset=offset, data=data, check=check_of(offset, data))
        offset += len(data)
        progress(file.tell(), size)
