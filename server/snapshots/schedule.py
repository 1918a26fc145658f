"""Saves snapshots on a schedule. The job runs on every node, but acts only on an unsealed leader outside a drill.

The next due time is derived from the newest snapshot in the target, so the schedule survives failovers and restarts.
Each snapshot is verified by unpacking it into a scratch store, then uploaded and read back. Only then are old snapshots
deleted.
"""

import asyncio
import functools
import hashlib
import math
import os
import shutil
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from pathlib import Path

import structlog

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.drill import rejected_in_drill
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.restore import fill
from holdfast.cluster.raft.state_machine import DATA
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.snapshot.distribution import BYTES_PER_S
from holdfast.cluster.snapshot.restore import read_head
from holdfast.cluster.snapshot.save import Pacer, SnapshotMaker
from holdfast.common.clock import is_ahead
from holdfast.common.path_threads import run_for_path
from holdfast.proto.errors import Corruption, Fatal, HoldfastError, NoSpace, Unavailable
from holdfast.proto.snapshot_file import SUFFIX, SnapshotMetadata, SnapshotReader
from holdfast.server.snapshots.s3 import S3Target
from holdfast.server.snapshots.snapshot_config import SnapshotSettings
from holdfast.server.snapshots.targets import FolderTarget, Stored, Target, history_of, name_of, outdated
from holdfast.server.telemetry.metrics import Metrics
from holdfast.storage.keys import successor
from holdfast.storage.rocksdb import RocksStore

LOOK_S = 1.0
INITIAL_DELAY_S = 10.0
"""How long a new leader waits before its first snapshot, in case leadership changes again. At most one interval."""

BACKOFF_S_MIN = 30.0
"""The initial backoff after a failure. It doubles with each failure, up to the interval."""

_log = structlog.stdlib.get_logger(__name__)


class SnapshotSchedule:
    """Saves, verifies and expires scheduled snapshots.

    folder: holds temporary files; emptied at startup.
    check_disk_space: raises NoSpace if disk space is below the reserve.
    in_drill: returns whether the cluster is in a drill, in which it does not contact the target.
    is_initializing: returns whether self-initialization is unfinished. A backup would prevent starting over.
    is_copying: returns whether this is a secondary during a full copy, which has no consistent data to save.
    copy_id: returns what distinguishes this cluster from others with its cluster id.
    """

    def __init__(
        self,
        settings: SnapshotSettings,
        target: Target,
        *,
        folder: Path,
        maker: SnapshotMaker,
        consensus: Consensus,
        seal: SealManager,
        metrics: Metrics,
        check_disk_space: Callable[[], None],
        in_drill: Callable[[], bool] = lambda: False,
        is_initializing: Callable[[], bool] = lambda: False,
        is_copying: Callable[[], bool] = lambda: False,
        copy_id: Callable[[], str] = str,
        runtime: Runtime,
    ) -> None:
        self._in_drill = in_drill
        self._is_initializing = is_initializing
        self._is_copying = is_copying
        self._copy_id = copy_id
        self.settings = settings
        self._target = target
        self._folder = folder
        self._maker = maker
        self._consensus = consensus
        self._seal = seal
        self._metrics = metrics
        metrics.snapshot_interval.set(settings.interval_s)
        self._check_disk_space = check_disk_space
        self._runtime = runtime
        self._worker = ThreadPoolExecutor(1, thread_name_prefix="snapshots")
        self._leads = False
        self._newest_s: float | None = None
        self._reported_s = 0.0
        """The latest time in the gauges."""
        self._steps_at_pruning = 0.0
        """How many steps of the time were unconfirmed at the last pruning. It is repeated once there are fewer."""
        self._not_before_s = 0.0
        self._backoff_s = 0.0

    def start(self) -> None:
        """Remove temporary copies of the state that a crash during a snapshot left behind."""
        self._worker.submit(self._empty_folder)

    def stop(self) -> None:
        """Stop the worker thread. Idempotent, and safe without `start`."""
        self._worker.shutdown(wait=False)

    @property
    def label(self) -> str:
        """The target's display name."""
        return self._target.label

    async def stored(self) -> list[Stored]:
        """Return the snapshots of this cluster and its predecessors in the target, newest first.

        Raises Unavailable, and FailedPrecondition in a drill.
        """
        self._check_not_drill()
        cluster_id, copy_id = self._seal.status().cluster_id, self._copy_id()
        return history_of(await self._call_target(lambda: self._target.stored(cluster_id)), copy_id)

    async def _own(self) -> list[Stored]:
        """Return the snapshots that this cluster wrote, newest first."""
        copy_id = self._copy_id()
        return [one for one in await self.stored() if one.copy_id == copy_id]

    def _check_not_drill(self) -> None:
        if self._in_drill():
            raise rejected_in_drill("does not contact its snapshot target")

    async def download(self, name: str, write: Callable[[bytes], None]) -> None:
        """Pass the content of a stored snapshot to `write` in parts, in a thread. Raises Unavailable."""
        self._check_not_drill()
        download = functools.partial(self._target.download, name, write)
        await run_for_path(("snapshot download", self.label), download)  # `stored` must not wait for it

    async def _call_target[T](self, job: Callable[[], T]) -> T:
        return await run_for_path(("snapshot target", self.label), job)

    async def _work[T](self, job: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._worker, job)

    # Scheduling

    async def step(self) -> float:
        """Save a snapshot if one is due. This is a LeaderLoop step."""
        self._forget_future_times()
        leads = bool(self._consensus.leader_term()) and not self._seal.sealed and not self._in_drill()
        led, self._leads = self._leads, leads
        if not self._leads:
            return IdlePause(LOOK_S)
        if not led:
            initial_delay_s = min(INITIAL_DELAY_S, self.settings.interval_s)
            self._newest_s, self._backoff_s, self._not_before_s = None, 0.0, self._runtime.monotonic() + initial_delay_s
        if self._runtime.monotonic() < self._not_before_s or self._is_initializing() or self._is_copying():
            return LOOK_S
        try:
            if await self._due():
                self._check_disk_space()
                await self._save_one()
                self._backoff_s = 0.0
            elif _count_steps(self._runtime.list_unconfirmed_steps()) < self._steps_at_pruning:
                await self._remove_old()
        except Fatal:
            raise
        except HoldfastError as error:
            self._failed(error)
            if isinstance(error, NoSpace):
                self._backoff_s = 0.0  # do not increase the backoff: space may be freed soon
        except Exception:
            self._failed(Unavailable("the scheduled snapshot failed unexpectedly: see the log"))
            raise
        return LOOK_S

    def _forget_future_times(self) -> None:
        """After the time has stepped back, drop what would stall the schedule or, on any node, silence its alert."""
        if is_ahead(self._reported_s, self._runtime.wall_clock()):
            self._reported_s = 0.0
            self._newest_s = None
            self._metrics.clear_snapshot_times()

    async def _due(self) -> bool:
        now_s = self._runtime.wall_clock()
        if self._newest_s is None:
            stored = [one for one in await self._own() if not is_ahead(one.created_s, now_s)]
            self._newest_s = min(stored[0].created_s, now_s) if stored else float("-inf")
            self._reported_s = max(self._reported_s, self._newest_s)
            self._metrics.snapshot_found.set(max(0.0, self._newest_s))
        return now_s >= self._newest_s + self.settings.interval_s

    def _failed(self, error: HoldfastError) -> None:
        self._backoff_s = min(max(BACKOFF_S_MIN, 2 * self._backoff_s), max(BACKOFF_S_MIN, self.settings.interval_s))
        self._not_before_s = self._runtime.monotonic() + self._backoff_s
        self._newest_s = None
        self._metrics.scheduled_snapshot_failed()
        _log.error(
            "scheduled_snapshot_failed", reason=error.reason, message=error.message, next_attempt_s=self._backoff_s
        )

    # Saving a snapshot

    async def _save_one(self) -> None:
        began_s = self._runtime.monotonic()
        partial = self._folder / f"scheduled{SUFFIX}.partial"
        try:
            await self._work(self._empty_folder)
            metadata, sha256 = await self._write(partial)
            try:
                await self._verify(partial)
            except Fatal as error:  # concerns the scratch store or the file, not the node's state
                raise Unavailable(f"the snapshot could not be verified: {error.message}") from error
            self._check_not_drill()  # a restore may have begun one meanwhile
            name = name_of(metadata, self._copy_id())
            await self._call_target(lambda: self._target.store(partial, name, sha256))
            size = await self._work(lambda: partial.stat().st_size)
        except OSError as error:
            raise Unavailable(f"the folder {self._folder} cannot be used: {error.strerror or error}") from error
        finally:
            await self._work(lambda: shutil.rmtree(self._folder, ignore_errors=True))
        self._newest_s = self._runtime.wall_clock()
        self._reported_s = max(self._reported_s, self._newest_s)
        self._metrics.scheduled_snapshot_saved(
            at_s=self._newest_s, size=size, seconds=self._runtime.monotonic() - began_s, index=metadata.index
        )
        _log.info("scheduled_snapshot_saved", name=name, size_bytes=size, index=metadata.index)
        await self._remove_old(name)

    def _empty_folder(self) -> None:
        shutil.rmtree(self._folder, ignore_errors=True)
        self._folder.mkdir(mode=0o700)

    async def _write(self, partial: Path) -> tuple[SnapshotMetadata, bytes]:
        metadata: SnapshotMetadata | None = None
        digest = hashlib.sha256()
        file = await self._work(lambda: partial.open("wb"))
        try:
            async with aclosing(self._maker.make()) as parts:
                async for part in parts:
                    self._check_disk_space()
                    metadata = part.metadata
                    digest.update(part.data)
                    await self._work(lambda data=part.data: file.write(data))  # type: ignore[misc]
            await self._work(file.flush)
            await self._work(lambda: os.fsync(file.fileno()))
        finally:
            await self._work(file.close)
        assert metadata is not None, "a file has a head"
        return metadata, digest.digest()

    async def _verify(self, partial: Path) -> None:
        """Unpack the file as a restore would, and check the number of records. Raises Corruption."""
        await self._work(lambda: read_head(partial))
        scratch = self._folder / "scratch"
        store = await self._work(lambda: RocksStore.open(scratch))
        file = await self._work(lambda: partial.open("rb"))
        try:
            reader = await self._work(lambda: SnapshotReader(file))
            slices = iter(fill(store, reader.records()))
            pacer = Pacer(BYTES_PER_S, self._runtime.monotonic)
            while (size := await self._work(lambda: next(slices, None))) is not None:
                self._check_disk_space()
                await pacer.took(size)
        finally:
            await self._work(file.close)
            await self._work(store.close)
        expected = sum(reader.metadata.records.values())
        if await self._count(scratch) != expected:
            raise Corruption("the unpacked snapshot has a different number of records than were saved")

    async def _count(self, scratch: Path) -> int:
        store = await self._work(lambda: RocksStore.open(scratch))
        try:
            records = iter(store.scan(DATA, successor(DATA)))
            count, pacer = 0, Pacer(BYTES_PER_S, self._runtime.monotonic)
            while some := await self._work(lambda: sum(1 for _ in zip(range(256), records, strict=False))):
                count += some
                await pacer.took(some * 1024)
            return count
        finally:
            await self._work(store.close)

    async def _remove_old(self, just_saved: str = "") -> None:
        settings = self.settings
        stored = await self._own()
        now_s = self._runtime.wall_clock()
        steps_s = self._runtime.list_unconfirmed_steps()
        self._steps_at_pruning = _count_steps(steps_s)
        if steps_s is None:
            return
        keep = settings.keep + len(steps_s)  # each step may have made one snapshot due early
        keep_for_s = None if settings.keep_for_s is None else settings.keep_for_s + sum(steps_s)
        for one in outdated(stored, keep=keep, keep_for_s=keep_for_s, now_s=now_s):
            if one.name == just_saved:
                continue
            await self._call_target(functools.partial(self._target.remove, one.name))
            _log.info("scheduled_snapshot_removed", name=one.name)


def _count_steps(steps_s: Sequence[float] | None) -> float:
    return math.inf if steps_s is None else len(steps_s)


def target_of(settings: SnapshotSettings) -> Target:
    """Create the configured target. Raises ConfigError."""
    return FolderTarget(Path(settings.target)) if settings.bucket is None else S3Target(*settings.bucket, settings.s3)
