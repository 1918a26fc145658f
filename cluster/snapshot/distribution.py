"""Distributes a snapshot file to every node and stages its content, before and after the restore enters the log.

A node fetches the file from any member that has it, verifies it, stores it durably (`spool.py`) and stages its content
(`StateHome.stage`). It does so when the leader requests it (`prepare`), or when it reaches a RESTORE entry without the
content, for example after an outage or a restart; it then retries until it succeeds.

A file is retained as long as any member's log contains its RESTORE entry.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Annotated, Protocol

import msgspec
import structlog

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import ConsensusStatus
from holdfast.cluster.raft.restore import fill
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.snapshot.save import Pacer
from holdfast.cluster.snapshot.spool import Spool
from holdfast.common.tasks import BackgroundTasks
from holdfast.proto.errors import Fatal, HoldfastError, NotFound, OutcomeUnknown, StorageFailed, Unavailable
from holdfast.proto.snapshot_file import SnapshotDamaged, SnapshotReader
from holdfast.storage.decoding import decode_message
from holdfast.storage.home import Reception

FETCH_CALL = "snapshot.fetch"
"""The peer call that reads part of a snapshot file. Takes a Fetch; returns the bytes. A short part is the last."""
PREPARE_CALL = "snapshot.prepare"
"""The peer call that makes a member fetch a snapshot file and unpack it for a restore. Takes a Prepare."""
NEEDED_CALL = "snapshot.needed"
"""The peer call that asks whether a member's log contains a restore of a snapshot file.

Takes the file's SHA-256; returns one byte, which is 0 if the log does not.
"""

PART_BYTES = 512 * 1024
CALL_TIMEOUT_S = 30.0
PREPARE_TIMEOUT_S = 590.0
"""The time that a member has to fetch and stage a file, just below the limit for calls between nodes."""
PAUSE_S = 1.0
BYTES_PER_S = 32 * 1024 * 1024
SWEEP_S = 600.0
AGE_S_MIN = 3600.0
"""The minimum age at which a snapshot file is removed, in seconds: its RESTORE entry may not be appended yet."""

_log = structlog.stdlib.get_logger(__name__)


Digest = Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]
"""The SHA-256 that identifies a snapshot file."""


class Fetch(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to another node for part of a snapshot file."""

    sha256: Digest
    offset: Annotated[int, msgspec.Meta(ge=0, le=2**53)]


class Prepare(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to fetch a snapshot file and unpack it for a restore, naming the member that has the file."""

    sha256: Digest
    holder: str


class Contents(Protocol):
    """The methods of `RaftNode` that manage the snapshot file that is unpacked for a restore."""

    on_content_wanted: Callable[[bytes], None]

    def status(self) -> ConsensusStatus: ...
    def stage_content(self) -> Reception: ...
    def prepare_content(self, sha256: bytes, content: Reception) -> None: ...
    def content_prepared(self, sha256: bytes) -> bool: ...
    def give_up_content(self, sha256: bytes) -> Reception | None: ...
    def content_wanted(self) -> bytes: ...
    def content_in_log(self, sha256: bytes) -> bool: ...


class Distribution:
    """One node's side of snapshot file distribution."""

    def __init__(
        self,
        raft: Contents,
        calls: PeerCalls,
        spool: Spool,
        *,
        node_id: str,
        runtime: Runtime,
    ) -> None:
        self._raft = raft
        self._calls = calls
        self.spool = spool
        self._node_id = node_id
        self._runtime = runtime
        self._preparing = asyncio.Lock()
        self._tasks = BackgroundTasks()
        self._worker = ThreadPoolExecutor(1, thread_name_prefix="restore")
        serve_member(calls, FETCH_CALL, self._fetched, runtime.on_fatal)
        serve_member(calls, PREPARE_CALL, self._serve_prepare, runtime.on_fatal)
        serve_member(calls, NEEDED_CALL, self._serve_is_needed, runtime.on_fatal)
        raft.on_content_wanted = lambda sha256: self._spawn(self._provide(sha256))

    def start(self) -> None:
        """Start the periodic removal of unneeded files."""
        self._spawn(self._sweep())

    async def stop(self) -> None:
        """Cancel all work in progress. Idempotent, and safe without `start`."""
        await self._tasks.cancel_all()
        self._worker.shutdown(wait=False)

    async def work[T](self, job: Callable[[], T]) -> T:
        """Run a blocking file operation in the single worker thread."""
        return await asyncio.get_running_loop().run_in_executor(self._worker, job)

    def others(self) -> list[str]:
        """Return the ids of the other members."""
        return [p.member.node_id for p in self._raft.status().peers if p.member.node_id != self._node_id]

    # Fetching and staging

    async def prepare(self, sha256: bytes, holders: Sequence[str]) -> None:
        """Fetch a snapshot file from another member and unpack it for a restore.

        Raises NotFound if no member has it, SnapshotDamaged or Unavailable.
        """
        async with self._preparing:
            wanted = self._raft.content_wanted()
            if wanted not in (b"", sha256):
                raise Unavailable("this node is applying another restore: try again when it is done")
            # Staged content does not survive a restart, so the file must also be present, with a fresh timestamp.
            await self.fetch(sha256, holders)
            if not self._raft.content_prepared(sha256):
                await self._stage(sha256)

    async def fetch(self, sha256: bytes, holders: Sequence[str]) -> None:
        """Ensure that a durable, verified copy of a file is on this node. Raises the errors of `prepare`."""
        if await self.work(lambda: self.spool.use(sha256)):
            return
        problem: HoldfastError = NotFound("no member has the snapshot file that is to be restored")
        for holder in holders:
            try:
                await self._fetch_from(holder, sha256)
            except Fatal:
                raise
            except HoldfastError as error:
                problem = error
            else:
                return
        raise problem

    async def _fetch_from(self, holder: str, sha256: bytes) -> None:
        incoming = await self.work(self.spool.begin)
        try:
            while True:
                request = msgspec.msgpack.encode(Fetch(sha256, incoming.size))
                try:
                    part = await self._calls.call(holder, FETCH_CALL, request, timeout_s=CALL_TIMEOUT_S)
                except Fatal as error:
                    raise Unavailable("the member that has the snapshot file is stopping: try again") from error
                await self.work(lambda part=part: self.spool.check_disk_space(2 * len(part)))  # type: ignore[misc]
                await self.work(lambda part=part: incoming.write(part))  # type: ignore[misc]
                if len(part) < PART_BYTES:
                    break
            await self.work(lambda: incoming.keep(sha256))
        finally:
            await self.work(incoming.drop)
        _log.info("snapshot_file_fetched", holder=holder, size_bytes=incoming.size)

    async def _stage(self, sha256: bytes) -> None:
        """Unpack a snapshot file into a staging store, in rate-limited slices to limit the effect on requests."""
        await self.work(lambda: self.spool.check_space_to_unpack(sha256))
        content = self._raft.stage_content()
        try:
            reader = await self._fill_or_discard(content, sha256)
        except SnapshotDamaged:  # damaged since verification; another member's copy may be intact
            await self.work(lambda: self.spool.remove(sha256))
            raise
        except StorageFailed as error:  # the staging store failed, not the state
            raise Unavailable(f"the snapshot could not be unpacked on this node: {error.message}") from error
        except OSError as error:
            raise Unavailable(f"the snapshot file cannot be read on this node ({error.strerror or error})") from error
        self._raft.prepare_content(sha256, content)
        _log.info("snapshot_content_prepared", records=sum(reader.metadata.records.values()))

    async def _fill_or_discard(self, content: Reception, sha256: bytes) -> SnapshotReader:
        try:
            return await self._fill(content, sha256)
        except HoldfastError, OSError:
            await self.work(content.discard)  # it may be what fills the disk
            raise

    async def _fill(self, content: Reception, sha256: bytes) -> SnapshotReader:
        store = await self.work(content.open)
        file = await self.work(lambda: self.spool.path(sha256).open("rb"))
        try:
            reader = await self.work(lambda: SnapshotReader(file))
            slices = iter(fill(store, reader.records()))
            pacer = Pacer(BYTES_PER_S, self._runtime.monotonic)
            while (size := await self.work(lambda: next(slices, None))) is not None:
                await pacer.took(size)
        finally:
            await self.work(file.close)
            await self.work(store.close)
        # Opening a store flushes its write-ahead log to tables. Doing it now makes the later installation fast.
        await self.work(lambda: content.open().close())
        return reader

    async def _provide(self, sha256: bytes) -> None:
        """Keep trying to fetch and unpack the snapshot file that a restore in this node's log is waiting for."""
        while self._raft.content_wanted() == sha256 and not self._raft.content_prepared(sha256):
            try:
                await self.prepare(sha256, self.others())
            except Fatal:
                raise
            except HoldfastError as error:
                _log.warning("restore_waits_for_its_snapshot", reason=error.reason, message=error.message)
                await asyncio.sleep(PAUSE_S)

    # Calls from other members

    async def _fetched(self, caller: str, payload: bytes) -> bytes:
        del caller
        request = decode_message(payload, Fetch, "a snapshot request")

        def read() -> bytes:
            try:
                with self.spool.path(request.sha256).open("rb") as file:
                    file.seek(request.offset)
                    return file.read(PART_BYTES)
            except FileNotFoundError:
                raise NotFound("this member does not have the snapshot file") from None

        return await self.work(read)

    async def _serve_prepare(self, caller: str, payload: bytes) -> bytes:
        request = decode_message(payload, Prepare, "a snapshot request")
        await self.prepare(request.sha256, [request.holder, caller])
        return b""

    async def prepare_on(self, member: str, sha256: bytes, holder: str) -> None:
        """Make another member fetch a snapshot file and unpack it for a restore.

        Raises that member's error, or OutcomeUnknown if it stops responding: a frozen process keeps its connections.
        """
        request = msgspec.msgpack.encode(Prepare(sha256, holder))
        call = asyncio.ensure_future(self._calls.call(member, PREPARE_CALL, request, timeout_s=PREPARE_TIMEOUT_S))
        silence = asyncio.create_task(self._wait_until_unresponsive(member, sha256))
        try:
            await asyncio.wait((call, silence), return_when=asyncio.FIRST_COMPLETED)
            if not call.done():
                raise silence.result()
            call.result()
        finally:
            call.cancel()
            silence.cancel()
            await asyncio.gather(call, silence, return_exceptions=True)

    async def _wait_until_unresponsive(self, member: str, sha256: bytes) -> OutcomeUnknown:
        """Repeat a cheap call until a member does not respond to it, and return that error."""
        while True:
            await asyncio.sleep(PAUSE_S)
            try:
                await self._calls.call(member, NEEDED_CALL, sha256, timeout_s=CALL_TIMEOUT_S)
            except OutcomeUnknown as error:
                return error
            except HoldfastError:
                continue  # the member is busy, or the connection is lost, which ends its other calls too

    async def _serve_is_needed(self, caller: str, payload: bytes) -> bytes:
        del caller
        return bytes([self._raft.content_in_log(payload)])

    # Cleanup

    async def _sweep(self) -> None:
        while True:
            await asyncio.sleep(SWEEP_S)
            try:
                await self.sweep()
            except OSError as error:
                _log.warning("snapshot_files_not_removed", problem=error.strerror)
            except HoldfastError:
                raise  # corruption, or the node is stopping
            except Exception:  # noqa: BLE001 - whatever it is, the next sweep comes
                _log.exception("snapshot_files_not_removed")

    async def sweep(self, *, age_s_min: float = AGE_S_MIN) -> None:
        """Remove the files that no member needs. An unreachable member is assumed to need every file."""
        for sha256, came in (await self.work(self.spool.held)).items():
            young = self._runtime.wall_clock() - came < age_s_min
            if young or self._raft.content_in_log(sha256) or await self._needed_by_peer(sha256):
                continue
            await self._remove(sha256, came)

    async def _remove(self, sha256: bytes, came: float) -> None:
        """Remove a snapshot file and any records unpacked from it, unless its modification time is no longer `came`."""
        async with self._preparing:
            if await self.work(lambda: self.spool.remove_unused(sha256, came)):
                _log.info("snapshot_file_removed", sha256=sha256.hex())
                content = self._raft.give_up_content(sha256)
                if content is not None:
                    await self.work(content.discard)

    async def _needed_by_peer(self, sha256: bytes) -> bool:
        for member in self.others():
            try:
                if await self._calls.call(member, NEEDED_CALL, sha256, timeout_s=CALL_TIMEOUT_S) != b"\0":
                    return True
            except HoldfastError:  # a peer's Fatal must not stop this node
                return True
        return False

    # Background tasks

    def _spawn(self, work: Awaitable[None]) -> None:
        async def run() -> None:
            try:
                await work
            except Fatal as error:
                self._runtime.on_fatal(error)
            except Unavailable as error:
                _log.info("snapshot_distribution_ended", message=error.message)  # the node is stopping

        self._tasks.spawn(run(), name="snapshot distribution")
