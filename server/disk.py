"""The disks of a node: whether its data folder is still there, and whether there is room above the reserve.

Equal disks fill together, and a node whose disk is full ends. So a leader refuses to store more while it is below the
reserve itself, or so many voters are that the others are no majority. What is left is for deletions, votes and entries
under way. Followers take what their leader sends, and tell it with their acknowledgements that they are low.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Collection, Iterable
from pathlib import Path

import structlog

from holdfast.cluster.raft.consensus import Consensus
from holdfast.proto.errors import HoldfastError, NoSpace
from holdfast.server.limits import TRANSFER_TIMEOUT_S
from holdfast.server.process import DataFolder

# What a node makes of the room on its disks, and a leader of its members'. Pure: what was found is passed in.

BACK = 1.1
"""Room is back when there is so much more than the reserve, so that a node does not change its mind each second."""


class DiskRoom:
    """low: whether this node is below its reserve. room_bytes: what is free above it on the fullest of its disks;
    negative below it. low_members: who reported to this node, which leads, that they are below theirs."""

    def __init__(self, node_id: str = "this node") -> None:
        self._node_id = node_id
        self.low = False
        self.room_bytes = 0
        self.low_members: frozenset[str] = frozenset()

    def update(self, room_bytes: int, reserve_bytes: int) -> bool:
        """This node has looked. Returns whether `low` changed."""
        before, self.room_bytes = self.low, room_bytes
        self.low = room_bytes < (reserve_bytes * (BACK - 1) if before else 0)
        return self.low != before

    def check_here(self) -> None:
        """Raises NoSpace when this node is below its reserve."""
        if self.low:
            raise NoSpace(_no_space([self._node_id]))

    def check(self, voters: Collection[str]) -> None:
        """On the leader: raises NoSpace when the cluster is to store nothing more, because this node is below its
        reserve, or so many voters are that the others are no majority."""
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
"""How often a node looks, in seconds, and how often while less than the reserve is free above it: in a second, clients
can write hundreds of megabytes."""

RESERVE_BYTES, RESERVE_SHARE = 256 * 1024 * 1024, 0.25
"""The reserve of a node that is configured with none: so much, and at most this share of the disk."""

log = structlog.stdlib.get_logger(__name__)


class DiskWatch:
    """reserve_bytes: None for what fits the disk. folders: where else this node writes. `step` is for a LeaderLoop that
    runs on every node."""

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
        self._handed_on = False
        self._room = DiskRoom(node_id)

    @property
    def room_bytes(self) -> int:
        """See DiskRoom."""
        return self._room.room_bytes

    async def step(self) -> float:
        """Look at the disks and, while this node leads, at what the others say of theirs. Raises StorageFailed when the
        data folder has gone."""
        room_bytes, reserve_bytes, folder = await asyncio.to_thread(self._look, list(self._folders()))
        changed = self._room.update(room_bytes, reserve_bytes)
        low = self._room.low
        if changed:
            (log.error if low else log.info)(
                "disk_low" if low else "disk_has_room",
                folder=str(folder),
                free_bytes=room_bytes + reserve_bytes,
                reserve_bytes=reserve_bytes,
            )
        self._consensus.set_low_on_room(low=low)
        if self._consensus.leads():
            await self._lead(still_low=low and not changed)
        else:
            self._room.low_members, self._handed_on = frozenset(), False
        return LOOK_S if low or room_bytes >= reserve_bytes else LOOK_NEAR_S

    def check_here(self) -> None:
        """Raises NoSpace when this node is below its reserve."""
        self._room.check_here()

    def check(self) -> None:
        """On the leader: raises NoSpace when the cluster is to store nothing more."""
        self._room.check_here()
        self._room.low_members = self._consensus.low_on_room()
        if self._room.low_members:
            self._room.check([peer.member.node_id for peer in self._consensus.status().peers if peer.member.voter])

    def _look(self, folders: list[Path]) -> tuple[int, int, Path]:
        """The least room above the reserve, that reserve, and the folder that has it."""
        self._data.check()
        found = []
        for folder in (self._data.path, *folders):
            try:
                disk = os.statvfs(folder)
            except FileNotFoundError:
                continue  # an audit file's folder that is not there yet
            reserve = self._reserve_bytes
            if reserve is None:
                reserve = min(RESERVE_BYTES, int(disk.f_blocks * disk.f_frsize * RESERVE_SHARE))
            found.append((disk.f_bavail * disk.f_frsize - reserve, reserve, folder))
        return min(found)

    async def _lead(self, *, still_low: bool) -> None:
        """Note who is low, and hand leadership to one that is not. Not at the first look: equal disks fill within the
        same second."""
        self._room.low_members = self._consensus.low_on_room()
        if not self._room.low:
            self._handed_on = False
        elif still_low and not self._handed_on:  # once: each attempt holds up proposals
            self._handed_on = True
            status = self._consensus.status()
            unsealed = [peer.member.node_id for peer in status.peers if peer.eligible and peer.member.voter]
            await self._hand_on([name for name in unsealed if name not in {status.node_id, *self._room.low_members}])

    async def _hand_on(self, successors: list[str]) -> None:
        for successor in successors:
            try:
                await self._consensus.transfer_leadership(successor, timeout_s=TRANSFER_TIMEOUT_S)
            except HoldfastError:
                continue
            log.warning("leader_without_room", handed_leadership_to=successor)
            return
