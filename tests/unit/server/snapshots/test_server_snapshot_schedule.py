"""Scheduled snapshots retry soon after a full disk, and back off after other failures."""

from collections import Counter
from collections.abc import AsyncIterator, Callable
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from support.node.local_consensus import LocalConsensus

from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import NoSpace
from holdfast.server.snapshots.schedule import BACKOFF_S_MIN, INITIAL_DELAY_S, SnapshotSchedule
from holdfast.server.snapshots.snapshot_config import SnapshotSettings
from holdfast.server.snapshots.targets import FolderTarget
from holdfast.server.telemetry.metrics import Metrics


class Failing:
    """A SnapshotMaker that counts its calls."""

    def __init__(self) -> None:
        self.asked = 0

    def make(self) -> Any:
        self.asked += 1
        raise RuntimeError("unforeseen")


async def test_full_disk_postpones_snapshot_and_unexpected_error_is_counted(tmp_path: Path) -> None:
    now_s, full, maker, metrics = 1000.0, True, Failing(), Metrics(version="test")

    def check_room() -> None:
        if full:
            raise NoSpace("make room")

    def failures() -> int:
        lines = metrics.exposition().decode().splitlines()
        return int(
            float(next(line for line in lines if line.startswith("holdfast_snapshot_failures_total")).split()[1])
        )

    seal: Any = SimpleNamespace(sealed=False, status=lambda: SimpleNamespace(cluster_id="8a7f0011-1"))
    schedule = SnapshotSchedule(
        SnapshotSettings(target=str(tmp_path / "kept")),
        FolderTarget(tmp_path / "kept"),
        folder=tmp_path / "work",
        maker=maker,
        consensus=LocalConsensus(),
        seal=seal,
        metrics=metrics,
        check_disk_space=check_room,
        runtime=Runtime(wall_clock=lambda: now_s, monotonic=lambda: now_s),
    )
    await schedule.step()
    now_s += INITIAL_DELAY_S
    for attempt in range(1, 6):
        await schedule.step()
        assert failures() == attempt
        now_s += BACKOFF_S_MIN  # no backoff
    assert not maker.asked
    full = False
    with pytest.raises(RuntimeError, match="unforeseen"):  # the LeaderLoop reports it and continues
        await schedule.step()
    assert (maker.asked, failures()) == (1, 6)
    schedule.stop()


class FakeSnapshotMaker:
    """A SnapshotMaker for an empty state. Its snapshots are dated by `clock`."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock

    async def make(self) -> AsyncIterator[Any]:
        created = datetime.fromtimestamp(self._clock(), UTC).isoformat()
        yield SimpleNamespace(metadata=SimpleNamespace(cluster_id="8a7f0011-1", created=created, index=7), data=b"x")


async def test_clusters_with_one_id_and_one_target_prune_only_their_own_snapshots(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s, target = 1e9, tmp_path / "target"
    monkeypatch.setattr(SnapshotSchedule, "_verify", AsyncMock())
    seal: Any = SimpleNamespace(sealed=False, status=lambda: SimpleNamespace(cluster_id="8a7f0011-1"))

    def schedule(copy_id: str, *, drill: bool = False) -> SnapshotSchedule:
        return SnapshotSchedule(
            SnapshotSettings(target=str(target), keep=2),
            FolderTarget(target),
            folder=tmp_path / f"work-{copy_id}",
            maker=FakeSnapshotMaker(lambda: now_s),
            consensus=LocalConsensus(),
            seal=seal,
            metrics=Metrics(version="test"),
            check_disk_space=lambda: None,
            in_drill=lambda: drill,
            copy_id=lambda: copy_id,
            runtime=Runtime(wall_clock=lambda: now_s, monotonic=lambda: now_s),
        )

    async def run(*schedules: SnapshotSchedule) -> Counter[str]:
        """Run five intervals, and count the snapshots in the target by their writer."""
        nonlocal now_s
        for _ in range(5):
            now_s += original.settings.interval_s
            for one in schedules:
                await one.step()
        return Counter(stored.copy_id for stored in FolderTarget(target).stored("8a7f0011-1"))

    original, copy, drill = schedule(""), schedule("0000000a"), schedule("0000000b", drill=True)
    assert await run(original) == {"": 2}
    assert await run(copy, drill) == {"": 2, "0000000a": 2}
    assert len(await copy.stored()) == 4  # its predecessor's are part of its history
    assert await run(original, copy) == {"": 2, "0000000a": 2}  # in the same second, with the same index
    assert [{stored.copy_id for stored in await one.stored()} for one in (original, copy)] == [{""}, {"0000000a"}]
    for one in (original, copy, drill):
        one.stop()


async def test_restarted_leader_reports_the_snapshot_that_it_finds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s = 1000.0
    monkeypatch.setattr(SnapshotSchedule, "_verify", AsyncMock())
    seal: Any = SimpleNamespace(sealed=False, status=lambda: SimpleNamespace(cluster_id="8a7f0011-1"))

    def clock() -> float:
        return now_s

    for found_s in (0.0, now_s + INITIAL_DELAY_S):
        metrics = Metrics(version="test")
        schedule = SnapshotSchedule(
            SnapshotSettings(target=str(tmp_path / "target")),
            FolderTarget(tmp_path / "target"),
            folder=tmp_path / "work",
            maker=FakeSnapshotMaker(clock),
            consensus=LocalConsensus(),
            seal=seal,
            metrics=metrics,
            check_disk_space=lambda: None,
            runtime=Runtime(wall_clock=clock, monotonic=clock),
        )
        await schedule.step()
        now_s += INITIAL_DELAY_S
        await schedule.step()
        schedule.stop()
        assert f"holdfast_snapshot_last_found_timestamp_seconds {found_s}\n" in metrics.exposition().decode()


async def test_snapshots_continue_after_a_fast_clock_is_corrected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s = 1000.0
    error_s = 1e8
    monkeypatch.setattr(SnapshotSchedule, "_verify", AsyncMock())
    seal: Any = SimpleNamespace(sealed=False, status=lambda: SimpleNamespace(cluster_id="8a7f0011-1"))
    metrics = Metrics(version="test")
    schedule = SnapshotSchedule(
        SnapshotSettings(target=str(tmp_path / "target"), keep=1),
        FolderTarget(tmp_path / "target"),
        folder=tmp_path / "work",
        maker=FakeSnapshotMaker(lambda: now_s + error_s),
        consensus=LocalConsensus(),
        seal=seal,
        metrics=metrics,
        check_disk_space=lambda: None,
        runtime=Runtime(wall_clock=lambda: now_s + error_s, monotonic=lambda: now_s),
    )
    await schedule.step()
    now_s += INITIAL_DELAY_S
    await schedule.step()
    error_s = 0
    await schedule.step()
    assert [one.created_s for one in await schedule.stored()] == [now_s + 1e8, now_s]
    assert f"holdfast_snapshot_last_success_timestamp_seconds {now_s}\n" in metrics.exposition().decode()
    schedule.stop()
