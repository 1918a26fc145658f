"""Disk monitoring: the reserve, free space reports to the leader, and a replaced data directory."""

import asyncio
import os
import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs
from support.node.local_consensus import LocalConsensus

from holdfast.cluster.raft.consensus import Member, Role
from holdfast.proto.errors import NoSpace, StorageFailed
from holdfast.server.process.disk import LOOK_NEAR_S, LOOK_S, DiskWatch
from holdfast.server.process.setup import DataFolder

NAMES = ("node-1", "node-2", "node-3")


class Unsealed(LocalConsensus):
    """A cluster whose members can all lead, with their reported disk status."""

    def __init__(self, node_id: str, others: dict[str, LocalConsensus]) -> None:
        super().__init__(node_id, role=Role.FOLLOWER, leader_id=NAMES[0])
        self._others = others

    def low_on_disk(self) -> frozenset[str]:
        return frozenset(
            name for name, other in self._others.items() if other.says_low_on_room and name != self.node_id
        )


class Disks:
    """Three nodes, the first of which leads. free: the statvfs result by directory name."""

    def __init__(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.free = dict.fromkeys((*NAMES, "audit"), 100)
        self.folders: list[Path] = []
        self.watches: dict[str, DiskWatch] = {}
        self.consensus: dict[str, LocalConsensus] = {}
        for name in NAMES:
            consensus = self.consensus[name] = Unsealed(name, self.consensus)
            consensus.members = {
                node_id: Member(node_id=node_id, cluster_address="", api_address="") for node_id in NAMES
            }
            data = DataFolder(tmp_path / name)
            data.__enter__()
            self.watches[name] = DiskWatch(data, 100, node_id=name, folders=lambda: self.folders, consensus=consensus)
        self.consensus[NAMES[0]].set_role(Role.LEADER)
        monkeypatch.setattr(os, "statvfs", self._statvfs)

    def _statvfs(self, folder: Path) -> SimpleNamespace:
        return SimpleNamespace(f_bavail=self.free[folder.name], f_frsize=1, f_blocks=1000)

    async def measure(self) -> None:
        for name in reversed(NAMES):
            await self.watches[name].step()

    @property
    def leader(self) -> DiskWatch:
        return self.watches[NAMES[0]]


@pytest.fixture
def on_disks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[Callable[[Disks], Awaitable[None]]], None]:
    def run(story: Callable[[Disks], Awaitable[None]]) -> None:
        async def main() -> None:
            disks = Disks(tmp_path, monkeypatch)
            try:
                await story(disks)
            finally:
                for watch in disks.watches.values():
                    watch._data._release()

        asyncio.run(main())

    return run


Run = Callable[[Callable[[Disks], Awaitable[None]]], None]


def test_writes_stop_while_majority_has_full_disks(on_disks: Run) -> None:
    async def story(disks: Disks) -> None:
        await disks.measure()
        disks.leader.check()
        disks.free["node-2"] = 99
        await disks.measure()
        disks.leader.check()  # two of three have space, which is a quorum
        disks.free["node-3"] = 99
        await disks.measure()
        with pytest.raises(NoSpace, match="node-2, node-3"):
            disks.leader.check()
        disks.free["node-2"] = 105
        await disks.measure()
        with pytest.raises(NoSpace):
            disks.leader.check()  # slightly more space is not enough
        disks.free["node-2"] = 111
        await disks.measure()
        disks.leader.check()

    on_disks(story)


def test_low_disk_is_polled_faster_and_reported_to_leader(on_disks: Run) -> None:
    async def story(disks: Disks) -> None:
        looks_s = []
        for free in (200, 199, 100, 99):
            disks.free["node-2"] = disks.free["node-3"] = free
            looks_s.append(await disks.watches["node-2"].step())
            await disks.watches["node-3"].step()
        assert looks_s == [LOOK_S, LOOK_NEAR_S, LOOK_NEAR_S, LOOK_S]
        with pytest.raises(NoSpace, match="node-2, node-3"):
            disks.leader.check()  # it has not checked its own disk

    on_disks(story)


def test_leader_with_full_disk_rejects_writes_and_reports_it(on_disks: Run) -> None:
    async def story(disks: Disks) -> None:
        disks.free["node-1"] = 50
        await disks.measure()
        with pytest.raises(NoSpace):
            disks.leader.check()
        assert disks.consensus["node-1"].says_low_on_room

    on_disks(story)


def test_the_reserve_covers_the_disks_of_audit_files(on_disks: Run, tmp_path: Path) -> None:
    async def story(disks: Disks) -> None:
        disks.folders = [tmp_path / "audit"]
        disks.free["audit"] = 99
        with capture_logs() as logs:
            await disks.measure()
        assert (logs[-1]["event"], logs[-1]["folder"]) == ("disk_low", str(tmp_path / "audit"))
        with pytest.raises(NoSpace, match="on node-1,"):
            disks.leader.check_here()
        assert disks.leader.available_bytes == -1

    on_disks(story)


def test_replaced_data_directory_is_reported(on_disks: Run, tmp_path: Path) -> None:
    async def story(disks: Disks) -> None:
        shutil.rmtree(tmp_path / "node-1")
        with DataFolder(tmp_path / "node-1"), pytest.raises(StorageFailed, match="removed, moved or replaced"):
            await disks.leader.step()

    on_disks(story)
