"""Resource exhaustion: lowers a running node's file descriptor or memory limit with prlimit."""

import contextlib
import resource
from collections.abc import Callable
from pathlib import Path

from holdfast.chaos.nemesis.contract import Fault, FaultError, Injection, fault
from holdfast.chaos.nemesis.processes import restart_nodes
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import World

_NUMBERS = {"open files": resource.RLIMIT_NOFILE, "address space": resource.RLIMIT_AS}


@fault("{what} of {target} limited to {room:,} more")
def _limited(world: World, target: Target, what: str, room: int) -> Injection:
    """Set a resource's soft limit to the process's current usage plus `room`.

    Healing restores the limit, and restarts and unseals nodes that exited.

    what: "open files" (`room` in descriptors) or "address space" (`room` in bytes).
    """
    targets = resolve(world, target)
    number = _NUMBERS[what]
    undo: list[Callable[[], None]] = []
    limits = {}
    for node_id in targets:
        pid = world.cluster.nodes[node_id].pid
        if pid is None:
            raise FaultError(f"cannot set resource limits: {node_id} is not running")
        limits[node_id] = _used(pid, what) + room
        before = resource.prlimit(pid, number)
        resource.prlimit(pid, number, (limits[node_id], before[1]))

        def lift(pid: int = pid, before: tuple[int, int] = before) -> None:
            with contextlib.suppress(ProcessLookupError):
                resource.prlimit(pid, number, before)

        undo.append(lift)

    def heal() -> None:
        for node_id, lift in zip(targets, undo, strict=True):
            if world.cluster.nodes[node_id].running:
                lift()
        restart_nodes(world, [node_id for node_id in targets if not world.cluster.nodes[node_id].running])

    return Injection(targets, heal, {"limits": limits})


def _used(pid: int, what: str) -> int:
    process = Path(f"/proc/{pid}")
    if what == "open files":
        return max(int(entry.name) for entry in (process / "fd").iterdir()) + 1
    pages = int((process / "statm").read_text().split()[0])
    return pages * resource.getpagesize()


def few_files(target: Target, room: int = 0) -> Fault:
    """Limit file descriptors to the highest one in use plus `room`.

    Do not combine this with the disk shim, whose high-numbered descriptors leave many free below the limit.
    """
    return _limited(target, "open files", room)


def little_memory(target: Target, room: int = 1024 * 1024) -> Fault:
    """Limit the address space to its current size plus `room` bytes."""
    return _limited(target, "address space", room)
