"""What processes cost: the CPU time of all their threads, and their memory. Linux only."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable
from pathlib import Path


def cpu_s(pids: Iterable[int]) -> float:
    """The CPU time that these processes and their children have used so far, in seconds, ended threads included."""
    return sum(map(own_cpu_s, family(pids)))


def own_cpu_s(pid: int) -> float:
    """The same for one process, without its children."""
    return time.clock_gettime(_clock(pid))


def threads_s(pids: Iterable[int]) -> dict[int, float]:
    """The CPU time that each thread of these processes has used so far, in seconds."""
    used: dict[int, float] = {}
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):  # it has ended meanwhile
                used[int(thread.name)] = int((thread / "schedstat").read_text().split()[0]) / 1e9
    return used


def resident_mib(pids: Iterable[int]) -> float:
    """The resident memory of these processes and their children."""
    return sum(_resident_kib(pid) for pid in family(pids)) / 1024


def family(pids: Iterable[int]) -> list[int]:
    """These processes and all that they started and that still run."""
    found: list[int] = []
    waiting = list(pids)
    while waiting:
        pid = waiting.pop()
        found.append(pid)
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            with contextlib.suppress(OSError):  # the thread has ended meanwhile
                waiting += map(int, children.read_text().split())
    return found


def _clock(pid: int) -> int:
    """The clock of another process's CPU time, as clock_getcpuclockid(3) makes it: in nanoseconds, where /proc/PID/stat
    counts hundredths of a second."""
    return ~pid << 3 | 2


def _resident_kib(pid: int) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(next(line for line in status.splitlines() if line.startswith("VmRSS")).split()[1])
