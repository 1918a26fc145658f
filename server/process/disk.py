"""Monitors a node's disks: that the data folder still exists, and that free space is above the reserve.

Disks of equal size fill up together, and a node exits when its disk is full. The leader therefore rejects writes while
it is below the reserve, or while the voters above the reserve are not a majority. The reserve is left for deletions,
votes and in-flight entries. Followers always accept the leader's entries and report low space in their
acknowledgements.
"""

import os
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

import structlog

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.fitness import Impairment
from holdfast.common.path_threads import call_for_path, run_for_path
from holdfast.proto.errors import NoSpace
from holdfast.server.process.setup import DataFolder

BACK = 1.1
"""Hysteresis: free space must reach this multiple of the reserve before the node stops reporting low space."""


class DiskRoom:
    """The free-space state of this node and, on the leader, of the other members. Performs no I/O.

    low: whether this node is below its reserve.
    available_bytes: the free space above the reserve on the fullest disk; negative below the reserve.
    low_members: the members that reported to this leader that they are below their reserve.
    """

    def __init__(self, node_id: str = "this node") -> None:
        self._node_id = node_id
        self.low = False
        self.available_bytes = 0
        self.low_members: frozenset[str] = frozenset()

    def update(self, available_bytes: int, reserve_bytes: int) -> bool:
        """Record a measurement of free disk space. Return whether the node crossed its reserve in either direction."""
        before, self.available_bytes = self.low, available_bytes
        self.low = available_bytes < (reserve_bytes * (BACK - 1) if before else 0)
        return self.low != before

    def check_here(self) -> None:
        """Raise NoSpace if this node is below its reserve."""
        if self.low:
            raise NoSpace(_no_space([self._node_id]))

    def check(self, voters: Collection[str]) -> None:
        """On the leader, raise NoSpace if this node is below its reserve, or at least half of the voters are."""
        self.check_here()
        low = sorted(self.low_members.intersection(voters))
        if low and 2 * len(low) >= len(voters):
            raise NoSpace(_no_space(low))


def _no_space(low: Collection[str]) -> str:
    return (
        f"free disk space is below the reserve on {', '.join(low)}, so writes are rejected; reads and"
        " deletions still work. Free disk space: docs/operations/troubleshooting.md"
    )


LOOK_S, LOOK_NEAR_S = 1.0, 0.1
"""Seconds between checks: normally, and when the space above the reserve is smaller than the reserve. Clients can write
hundreds of megabytes per second.
"""

_LINGER_S = 2 * LOOK_S

RESERVE_BYTES, RESERVE_SHARE = 256 * 1024 * 1024, 0.25
"""The default reserve: this many bytes, but at most this fraction of the disk."""

log = structlog.stdlib.get_logger(__name__)


class DiskWatch:
    """Checks the disks periodically. `step` runs in a LeaderLoop on every node.

    reserve_bytes: None selects a default from the disk size.
    folders: returns the other folders that this node writes to.
    """

    def __init__(
        self,
        data: DataFolder,
        reserve_bytes: int | None,
        *,
        node_id: str,
        folders: Callable[[], Iterable[Path]],
        consensus: Consensus,
    ) -> None:
        self._data = data
        self._reserve_bytes = reserve_bytes
        self._folders = folders
        self._consensus = consensus
        self._room = DiskRoom(node_id)
        self.set_impaired = consensus.set_impaired
        """Receives the state of the disk space after each step."""

    @property
    def available_bytes(self) -> int:
        """The free space above the reserve on the fullest disk; negative below the reserve."""
        return self._room.available_bytes

    async def step(self) -> float:
        """Check the local disks, and report them to consensus. Raises StorageFailed if the data folder is gone."""
        measure = partial(self._measure, list(self._folders()))
        available_bytes, reserve_bytes, folder = await run_for_path(
            ("data directory", self._data.path), measure, linger_s=_LINGER_S
        )
        changed = self._room.update(available_bytes, reserve_bytes)
        low = self._room.low
        if changed:
            (log.error if low else log.info)(
                "disk_low" if low else "disk_has_room",
                folder=str(folder),
                free_bytes=available_bytes + reserve_bytes,
                reserve_bytes=reserve_bytes,
            )
        self.set_impaired(Impairment.DISK_LOW, is_impaired=low)
        return LOOK_S if low or available_bytes >= reserve_bytes else LOOK_NEAR_S

    def check_here(self) -> None:
        """Raise NoSpace if this node is below its reserve."""
        self._room.check_here()

    def check(self) -> None:
        """On the leader, raise NoSpace if the cluster must reject writes."""
        self._room.check_here()
        self._room.low_members = self._consensus.low_on_disk()
        if self._room.low_members:
            self._room.check([peer.member.node_id for peer in self._consensus.status().peers if peer.member.voter])

    def _measure(self, folders: list[Path]) -> tuple[int, int, Path]:
        """Return (free space above the reserve, reserve, folder) for the fullest disk."""
        self._data.check()
        disks = {self._data.path: os.statvfs(self._data.path)}
        for folder in folders:
            with suppress(OSError):  # it hangs, fails or does not exist yet, which its audit device reports
                disks[folder] = call_for_path(("free space", folder), partial(os.statvfs, folder), linger_s=_LINGER_S)
        measurements = []
        for folder, disk in disks.items():
            reserve = self._reserve_bytes
            if reserve is None:
                reserve = min(RESERVE_BYTES, int(disk.f_blocks * disk.f_frsize * RESERVE_SHARE))
            measurements.append((disk.f_bavail * disk.f_frsize - reserve, reserve, folder))
        return min(measurements)
