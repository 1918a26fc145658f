"""Measures the CPU time and memory of processes. Linux only."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable
from pathlib import Path


def cpu_s(pids: Iterable[int]) -> float:
    """Return the CPU seconds used by the processes and their children, including threads that have exited."""
    return sum(map(own_cpu_s, family(pids)))


def own_cpu_s(pid: int) -> float:
    """Return the CPU seconds used by one process, excluding its children."""
    return time.clock_gettime(_clock(pid))


def threads_s(pids: Iterable[int]) -> dict[int, float]:
    """Return the CPU seconds used by each thread of the processes."""
    used: dict[int, float] = {}
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):  # the thread has exited
                used[int(thread.name)] = int((thread / "schedstat").read_text().split()[0]) / 1e9
    return used


def resident_mib(pids: Iterable[int]) -> float:
    """Return the resident memory of the processes and their children."""
    return sum(_status_kib(pid, "VmRSS") for pid in family(pids)) / 1024


def peak_resident_mib(pid: int) -> float:
    """Return the highest resident memory that one process has had."""
    return _status_kib(pid, "VmHWM") / 1024


def anonymous_mib(pids: Iterable[int]) -> float:
    """Return the resident memory of the processes and their children, without mapped files."""
    return sum(_status_kib(pid, "RssAnon") for pid in family(pids)) / 1024


def family(pids: Iterable[int]) -> list[int]:
    """Return the processes and all their running descendants."""
    members: list[int] = []
    waiting = list(pids)
    while waiting:
        pid = waiting.pop()
        members.append(pid)
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            with contextlib.suppress(OSError):  # the thread has exited
                waiting += map(int, children.read_text().split())
    return members


def _clock(pid: int) -> int:
    """Return the CPU-time clock ID of a process, like clock_getcpuclockid(3).

    The clock has nanosecond resolution, whereas /proc/PID/stat counts hundredths of a second.
    """
    return ~pid << 3 | 2


def _status_kib(pid: int, field: str) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(next(line for line in status.splitlines() if line.startswith(field)).split()[1])
