"""When a scheduled snapshot is tried again: soon where only room was missing, later and later after other failures."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.local_consensus import LocalConsensus

from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import NoSpace
from holdfast.server.snapshots.schedule import BACKOFF_S_MIN, SETTLE_S, SnapshotSchedule
from holdfast.server.snapshots.snapshot_config import SnapshotSettings
from holdfast.server.snapshots.targets import FolderTarget
from holdfast.server.telemetry.metrics import Metrics


class Failing:
    """A SnapshotMaker that counts how often it was asked."""

    def __init__(self) -> None:
        self.asked = 0

    def make(self) -> Any:
        self.asked += 1
        raise RuntimeError("unforeseen")


async def test_a_snapshot_is_put_off_while_there_is_no_room_and_an_unforeseen_error_is_counted(tmp_path: Path) -> None:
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
    now_s += SETTLE_S
    for attempt in range(1, 6):
        await schedule.step()
        assert failures() == attempt
        now_s += BACKOFF_S_MIN  # as soon each time
    assert not maker.asked
    full = False
    with pytest.raises(RuntimeError, match="unforeseen"):  # the LeaderLoop tells of it and goes on
        await schedule.step()
    assert (maker.asked, failures()) == (1, 6)
    schedule.stop()
