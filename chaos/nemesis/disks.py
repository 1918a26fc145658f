"""Disk faults: failing, slow or ineffective syncs, failing writes, and power loss, which discards unsynced data.

These faults use a library that is preloaded into each node (`disk_shim.c` documents the model), so the scenario's
setup must include `prepare_disks`. Only the node's data directory is affected.
"""

import errno
import os
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path

from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.nemesis.contract import Fault, FaultError, Injection, fault
from holdfast.chaos.nemesis.disk_shim import SOURCE, DiskShim
from holdfast.chaos.nemesis.preload import compile_shim, preload
from holdfast.chaos.nemesis.processes import restart_nodes
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import World

MIB = 1024 * 1024

FILLER_FILE = "filling"
"""The name of the file that fills a node's data directory to simulate a full disk."""


def prepare_disks(world: World) -> None:
    """Preload the disk shim into every node. Use this in a scenario's `setup`."""
    library = compile_shim(SOURCE, world.folder / "tools")
    for node in world.cluster.nodes.values():
        preload(node.environment, library, disk_of(world, node.node_id).variables())


def disk_of(world: World, node_id: str) -> DiskShim:
    """Return the controller of the preloaded library that injects faults into a node's disk I/O."""
    return DiskShim(world.folder / "disks" / node_id, world.cluster.nodes[node_id].data_dir)


def size_limited_disks(mebibytes: int) -> Callable[[World], None]:
    """Return a `setup` function that mounts a tmpfs of this size on every node's data directory.

    The mounts are in the harness's mount namespace and are destroyed with it.
    """

    def mount(world: World) -> None:
        if Capability.MOUNTS.value not in world.capabilities:
            raise FaultError("mounting file systems requires the harness's own mount namespace")
        for node in world.cluster.nodes.values():
            node.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
            command = ["mount", "-t", "tmpfs", "-o", f"size={mebibytes}m,mode=0700", "holdfast-chaos"]
            result = subprocess.run([*command, str(node.data_dir)], capture_output=True, text=True, check=False)
            if result.returncode != 0:
                raise FaultError(f"{node.data_dir} cannot be mounted: {result.stderr.strip()}")

    return mount


def _prepared(world: World, node_id: str) -> DiskShim:
    disk = disk_of(world, node_id)
    if not disk.loaded():
        raise FaultError(f"cannot inject disk faults on {node_id}: the scenario's setup lacks prepare_disks")
    return disk


@fault("{what} on {target}", Capability.COMPILER)
def _bad_disk(world: World, target: Target, what: str, settings: Mapping[str, int]) -> Injection:  # noqa: ARG001  used in the name
    """Apply `settings` (fields of `struct control`) to the targets' syncs and writes.

    A node exits when a sync or write to its stores fails; healing restarts and unseals it.
    """
    targets = resolve(world, target)
    disks = [_prepared(world, node_id) for node_id in targets]
    for disk in disks:
        disk.set(**settings)

    def heal() -> None:
        for disk in disks:
            disk.set(**dict.fromkeys(settings, 0))
        restart_nodes(world, [node_id for node_id in targets if not world.cluster.nodes[node_id].running])

    return Injection(targets, heal, dict(settings))


@fault("power loss of {target}", Capability.COMPILER)
def power_loss(world: World, target: Target, *, torn: bool = False) -> Injection:
    """Kill all targets simultaneously and discard their unsynced writes.

    With `torn`, a random prefix of those writes survives. Healing restarts and unseals the nodes.
    """
    targets = resolve(world, target)
    disks = {node_id: _prepared(world, node_id) for node_id in targets}
    world.cluster.kill(*targets)
    rng = world.rng("power loss", *targets)
    lost = {}
    for node_id, disk in disks.items():
        keep = rng.random() if torn else 0.0
        lost[node_id] = sum(disk.lose_unsynced(keep=keep).values())
    return Injection(targets, lambda: restart_nodes(world, targets), {"writes_lost": lost})


@fault("disk full but for {left_mib} MiB on {target}", Capability.MOUNTS)
def full_disk(world: World, target: Target, *, left_mib: int = 0) -> Injection:
    """Fill the targets' file systems, created by `size_limited_disks`, until only `left_mib` MiB are free.

    Healing removes the filler file, and restarts and unseals nodes that exited.
    """
    targets = resolve(world, target)
    fillings = [world.cluster.nodes[node_id].data_dir / FILLER_FILE for node_id in targets]
    for filling in fillings:
        if not filling.parent.is_mount():
            raise FaultError(f"{filling.parent} is not a separate file system: the setup lacks size_limited_disks")
    filled = [_fill(filling, left_mib * MIB) for filling in fillings]

    def heal() -> None:
        for filling in fillings:
            filling.unlink(missing_ok=True)
        restart_nodes(world, [node_id for node_id in targets if not world.cluster.nodes[node_id].running])

    return Injection(targets, heal, {"bytes": filled})


def _fill(filling: Path, left: int) -> int:
    """Allocate space until at most `left` bytes are free, and return the number of bytes allocated.

    Never overshoots, because a node exits if it runs out of space even briefly. Most of the space is preallocated
    rather
    than written, so that the nodes' own writes do not queue behind it.
    """
    with filling.open("wb", buffering=0) as file:
        if (free := _free_bytes(filling.parent) - left) > MIB:
            os.posix_fallocate(file.fileno(), 0, free - MIB)  # leave space for file system metadata
            file.seek(0, os.SEEK_END)
        while left and (free := _free_bytes(filling.parent)) > left:
            file.write(bytes(min(MIB, free - left)))
        chunk = b"" if left else bytes(MIB)
        while chunk:
            try:
                file.write(chunk)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                chunk = chunk[: len(chunk) // 2]
        return file.tell()


def _free_bytes(folder: Path) -> int:
    stats = os.statvfs(folder)
    return stats.f_bavail * stats.f_frsize


def failing_sync(target: Target) -> Fault:
    """Make every sync fail with EIO."""
    return _bad_disk(target, "failing sync", {"sync_errno": errno.EIO})


def slow_sync(target: Target, delay_ms: int) -> Fault:
    """Delay every sync by `delay_ms`."""
    return _bad_disk(target, f"sync slower by {delay_ms} ms", {"sync_delay_ms": delay_ms})


def stalled_sync(target: Target) -> Fault:
    """Make every sync hang until the fault is healed, or for a day."""
    return _bad_disk(target, "stalled sync", {"sync_delay_ms": 86_400_000})


def blocked_writes(target: Target) -> Fault:
    """Make every write and sync hang until the fault is healed, or for a day. That blocks the node's event loop."""
    return _bad_disk(target, "blocked writes", {"sync_delay_ms": 86_400_000, "write_delay_ms": 86_400_000})


def lying_sync(target: Target) -> Fault:
    """Make every sync report success without persisting anything.

    No store survives this combined with a power loss on a majority. Use it to verify that the checkers detect data
    loss.
    """
    return _bad_disk(target, "lying sync", {"sync_lies": 1})


def failing_writes(target: Target) -> Fault:
    """Make every write fail with ENOSPC. Simulates a full disk on hosts without private mounts."""
    return _bad_disk(target, "writes fail, no space left", {"write_errno": errno.ENOSPC})
