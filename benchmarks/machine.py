"""Describes the benchmark environment: the machine, the nodes' file system and the background load."""

import math
import os
import platform
import time
from dataclasses import dataclass
from pathlib import Path

_SYNCS = 50
_BLOCK = bytes(4096)
_BUSY_SHARE = 0.125
"""The machine is busy if other programs use this share of its cores."""


@dataclass(frozen=True)
class Machine:
    """The benchmark environment.

    fsync_p50_ms: the median time to append and sync 4 KiB, measured before the nodes start.
    load_before, load_after: the one-minute load average.
    other_cores: the most cores that other programs used, as the average during one workload; None if unknown.
    """

    cores: int
    cpu: str
    memory_mib: int
    kernel: str
    python: str
    file_system: str
    in_memory: bool
    fsync_p50_ms: float
    load_before: float
    load_after: float
    other_cores: float | None = None

    def text(self) -> str:
        """Return a one-line description."""
        synced = "in memory: syncs cost nothing" if self.in_memory else f"fsync p50 {self.fsync_p50_ms:.2f} ms"
        after = "" if math.isnan(self.load_after) else f", {self.load_after:.1f} after"
        others = "" if self.other_cores is None else f"; other programs used up to {self.other_cores:.2f} cores"
        return (
            f"{self.cores} cores ({self.cpu}), {self.memory_mib} MiB, Linux {self.kernel}, Python {self.python}, "
            f"{self.file_system} ({synced}), load 1 min {self.load_before:.1f} before{after}{others}"
        )

    @property
    def shared(self) -> bool:
        """Whether other programs kept the machine busy. If their usage is unknown, the load average decides."""
        if self.other_cores is None:
            return self.load_before >= self.cores
        return self.other_cores >= _BUSY_SHARE * self.cores


def describe(folder: Path) -> Machine:
    """Describe the machine before a run that stores its data in `folder`. The caller sets `load_after`."""
    kind = file_system(folder)
    return Machine(
        cores=os.cpu_count() or 1,
        cpu=_field(Path("/proc/cpuinfo"), "model name") or platform.machine(),
        memory_mib=int((_field(Path("/proc/meminfo"), "MemTotal") or "0 kB").split()[0]) // 1024,
        kernel=platform.release(),
        python=platform.python_version(),
        file_system=kind,
        in_memory=kind.split()[0] in ("tmpfs", "ramfs"),
        fsync_p50_ms=_fsync_p50_ms(folder),
        load_before=os.getloadavg()[0],
        load_after=float("nan"),
    )


def file_system(folder: Path) -> str:
    """Return the type and device of the file system that contains `folder`."""
    path = str(folder.resolve())
    best, description = "", "unknown"
    for line in _read(Path("/proc/mounts")).splitlines():
        device, point, kind = line.split()[:3]
        inside = point == "/" or path == point or path.startswith(f"{point}/")
        if inside and len(point) >= len(best):
            best, description = point, f"{kind} on {device}"
    return description


def _fsync_p50_ms(folder: Path) -> float:
    probe = folder / "fsync-probe"
    times = []
    with probe.open("wb", buffering=0) as file:
        for _ in range(_SYNCS):
            start = time.perf_counter()
            file.write(_BLOCK)
            os.fsync(file.fileno())
            times.append(time.perf_counter() - start)
    probe.unlink()
    return sorted(times)[_SYNCS // 2] * 1000


def _field(path: Path, name: str) -> str:
    for line in _read(path).splitlines():
        key, _, value = line.partition(":")
        if key.strip() == name:
            return value.strip()
    return ""


def _read(path: Path) -> str:
    return path.read_text() if path.exists() else ""
