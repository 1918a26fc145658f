"""Faults on disks: syncs that fail, are slow or lie, writes that fail, power losses, which drop what was not synced.

They work through a library that is preloaded into each node (`disk_shim.c`, which says exactly what is modelled), so a
scenario that uses them names `prepare_disks` in its setup. What it models concerns the node's data folder alone.
"""

from __future__ import annotations

import errno
import os
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path

from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.nemesis.contract import Fault, FaultError, Injection, fault
from holdfast.chaos.nemesis.disk_shim import SOURCE, DiskShim
from holdfast.chaos.nemesis.preload import compiled, preload
from holdfast.chaos.nemesis.processes import bring_back
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import World

MIB = 1024 * 1024

FILLING = "filling"
"""The file that fills a data folder."""


def prepare_disks(world: World) -> None:
    """For a scenario's `setup`: have every node's data folder stand on a disk that can be made to misbehave."""
    library = compiled(SOURCE, world.folder / "tools")
    for node in world.cluster.nodes.values():
        preload(node.environment, library, disk_of(world, node.node_id).variables())


def disk_of(world: World, node_id: str) -> DiskShim:
    """The disk of one node."""
    return DiskShim(world.folder / "disks" / node_id, world.cluster.nodes[node_id].data_dir)


def size_limited_disks(mebibytes: int) -> Callable[[World], None]:
    """For a scenario's `setup`: have every node's data folder be a file system (tmpfs) of this size, in the harness's
    own mount namespace, with which it goes."""

    def mount(world: World) -> None:
        if Capability.MOUNTS.value not in world.capabilities:
            raise FaultError("mounting file systems requires the harness's own mount namespace")
        for node in world.cluster.nodes.values():
            node.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
            command = ["mount", "-t", "tmpfs", "-o", f"size={mebibytes}m,mode=0700", "holdfast-chaos"]
            made = subprocess.run([*command, str(node.data_dir)], capture_output=True, text=True, check=False)
            if made.returncode != 0:
                raise FaultError(f"{node.data_dir} cannot be mounted: {made.stderr.strip()}")

    return mount


def _prepared(world: World, node_id: str) -> DiskShim:
    disk = disk_of(world, node_id)
    if not disk.loaded():
        raise FaultError(f"cannot inject disk faults on {node_id}: the scenario's setup lacks prepare_disks")
    return disk


@fault("{what} on {target}", Capability.COMPILER)
def _bad_disk(world: World, target: Target, what: str, settings: Mapping[str, int]) -> Injection:  # noqa: ARG001  its name
    """Syncs and writes behave as `settings` says (fields of `struct control`), until it is healed. A node ends when a
    sync or write of its stores fails: healed, it is started again and given shares."""
    targets = resolve(world, target)
    disks = [_prepared(world, node_id) for node_id in targets]
    for disk in disks:
        disk.set(**settings)

    def heal() -> None:
        for disk in disks:
            disk.set(**dict.fromkeys(settings, 0))
        bring_back(world, [node_id for node_id in targets if not world.cluster.nodes[node_id].running])

    return Injection(targets, heal, dict(settings))


@fault("power loss of {target}", Capability.COMPILER)
def power_loss(world: World, target: Target, *, torn: bool = False) -> Injection:
    """All targets lose power in the same moment: they are killed, and what they had written and not synced is gone, all
    but a random share of it where `torn` is set. Healed: started again, and given shares."""
    targets = resolve(world, target)
    disks = {node_id: _prepared(world, node_id) for node_id in targets}
    world.cluster.kill(*targets)
    rng = world.rng("power loss", *targets)
    lost = {}
    for node_id, disk in disks.items():
        keep = rng.random() if torn else 0.0
        lost[node_id] = sum(disk.lose_unsynced(keep=keep).values())
    return Injection(targets, lambda: bring_back(world, targets), {"writes_lost": lost})


@fault("disk full but for {left_mib} MiB on {target}", Capability.MOUNTS)
def full_disk(world: World, target: Target, *, left_mib: int = 0) -> Injection:
    """Fill the file system that the targets' data folders are on, which `size_limited_disks` made, but for
    `left_mib`: without more, not a byte. Healed: the filling is removed, and nodes that ended are started again and
    given shares."""
    targets = resolve(world, target)
    fillings = [world.cluster.nodes[node_id].data_dir / FILLING for node_id in targets]
    for filling in fillings:
        if not filling.parent.is_mount():
            raise FaultError(f"{filling.parent} is not a separate file system: the setup lacks size_limited_disks")
    filled = [_fill(filling, left_mib * MIB) for filling in fillings]

    def heal() -> None:
        for filling in fillings:
            filling.unlink(missing_ok=True)
        bring_back(world, [node_id for node_id in targets if not world.cluster.nodes[node_id].running])

    return Injection(targets, heal, {"bytes": filled})


def _fill(filling: Path, left: int) -> int:
    """Take room until no more than `left` bytes are free; returns how many it has taken. There is never less: a node
    that finds no room for a moment ends. Most of it is reserved and not written, or the nodes' own writes would wait
    behind it."""
    with filling.open("wb", buffering=0) as file:
        if (room := _room(filling.parent) - left) > MIB:
            os.posix_fallocate(file.fileno(), 0, room - MIB)  # the file system needs some for itself
            file.seek(0, os.SEEK_END)
        while left and (room := _room(filling.parent)) > left:
            file.write(bytes(min(MIB, room - left)))
        piece = b"" if left else bytes(MIB)
        while piece:
            try:
                file.write(piece)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                piece = piece[: len(piece) // 2]
        return file.tell()


def _room(folder: Path) -> int:
    found = os.statvfs(folder)
    return found.f_bavail * found.f_frsize


def failing_sync(target: Target) -> Fault:
    """Every sync fails with an input/output error."""
    return _bad_disk(target, "failing sync", {"sync_errno": errno.EIO})


def slow_sync(target: Target, delay_ms: int) -> Fault:
    """Every sync takes so much longer."""
    return _bad_disk(target, f"sync slower by {delay_ms} ms", {"sync_delay_ms": delay_ms})


def lying_sync(target: Target) -> Fault:
    """Every sync claims to have succeeded and keeps nothing. No store survives this and a power loss of a majority: it
    is for seeing that the loss is noticed."""
    return _bad_disk(target, "lying sync", {"sync_lies": 1})


def failing_writes(target: Target) -> Fault:
    """Every write fails as on a full disk; for hosts that have no mounts of their own."""
    return _bad_disk(target, "writes fail, no space left", {"write_errno": errno.ENOSPC})
