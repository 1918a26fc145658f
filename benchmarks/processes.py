"""Measures the CPU time and memory of processes. Linux only."""

import contextlib
import os
import time
from collections.abc import Iterable
from pathlib import Path


def cpu_s(pids: Iterable[int]) -> float:
    """Return the CPU seconds used by the processes and their children, including threads that have exited."""
    return sum(map(own_cpu_s, family(pids)))


def own_cpu_s(pid: int) -> float:
    """Return the CPU seconds used by one process, excluding its children."""
    return time.clock_gettime(_clock(pid))


def others_cpu_s() -> float:
    """Return a counter of the user-mode CPU seconds of everything but this process and its descendants.

    System time is omitted, because kernel threads do part of the benchmark's own disk and network work.
    """
    _, user, nice, *_ = Path("/proc/stat").read_text().split()
    ticks = int(user) + int(nice)
    for pid in family([os.getpid()]):
        with contextlib.suppress(OSError):  # the process has exited
            own, _, of_exited_children = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:14]
            ticks -= int(own) + int(of_exited_children)
    return ticks / os.sysconf("SC_CLK_TCK")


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
