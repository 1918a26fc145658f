"""Keeps keys out of swap and out of freed memory. Fully effective only on Linux with glibc.

Python cannot wipe an object. On sealing, the node drops all references to keys, then reallocates the freed blocks,
fills them with zeros and frees them again. This covers the blocks that the allocators hold for reuse on the event
loop's thread, where keys are kept. It takes about 150 ms, and several times longer under load. Later passes may run
while the node is serving again, so they yield to the event loop between steps.
"""

from __future__ import annotations

import asyncio
import ctypes
import gc
import os
import resource
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Literal

import structlog

from holdfast.server.config import ConfigError

MemoryLock = Literal["auto", "on", "off"]

_MCL_CURRENT, _MCL_FUTURE, _MCL_ONFAULT = 1, 2, 4  # sys/mman.h
_CAP_IPC_LOCK = 1 << 14  # linux/capability.h

OVERWRITE_DELAYS_S = (2.0, 10.0, 30.0)
"""The delays after sealing at which freed memory is overwritten again, in seconds."""

STEP_PAUSE_S = 0.001
LARGE_STEP_BLOCKS = 8192

SMALL_BYTES_MAX = 512
"""Python's own allocator serves objects up to this size, in classes of 16 bytes; malloc the rest."""

SMALL_BLOCKS = 8000
"""How many freed blocks of each size class of Python's allocator are overwritten after sealing."""

KEY_SIZE_MAX, KEY_BLOCKS = 128, 48_000
"""The largest size class, in bytes, that can hold a key, and how many freed blocks of each such class are overwritten.

The number is higher than for other size classes, because a newly started node has more free blocks of these sizes.
"""

LARGE_BYTES_MAX = 64 * 1024 * 1024
"""The maximum amount of malloc's free memory that is overwritten."""

CACHED_BYTES_MAX = 1032
"""malloc keeps blocks up to this size in caches of each thread (glibc's tcache, seven of each size)."""

_CACHED_BLOCKS = 32

log = structlog.stdlib.get_logger("holdfast.server.memory")


def lock_memory(mode: MemoryLock) -> bool:
    """Lock the process's current and future pages in memory. Return whether they are locked.

    If locking is not permitted, `on` raises ConfigError, and `auto` logs a warning if swap is enabled. Pages are locked
    on first use (MCL_ONFAULT), so reserved address space costs nothing. Memory is not locked under a finite limit,
    because every allocation beyond the limit would fail.
    """
    if mode == "off":
        return False
    problem = lock_problem() or _lock()
    if not problem:
        log.info("memory_locked")
        return True
    if mode == "on":
        raise ConfigError(f"memory_lock: {problem}")
    if swap_is_on():
        log.warning("memory_not_locked", reason=problem, consequence="keys may be written to swap")
    return False


def lock_problem() -> str:
    """Return why this process cannot lock its memory, or an empty string if it can."""
    if sys.platform != "linux":
        return "this system cannot lock a process's memory; set memory_lock: off, and use encrypted swap"
    _, hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    if hard != resource.RLIM_INFINITY and not has_lock_capability():
        return "locked memory is limited; set LimitMEMLOCK=infinity (ulimit -l), or memory_lock: off"
    return ""


def _lock() -> str:
    _, hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (hard, hard))
    if ctypes.CDLL(None, use_errno=True).mlockall(_MCL_CURRENT | _MCL_FUTURE | _MCL_ONFAULT) == 0:
        return ""
    return f"cannot lock memory: {os.strerror(ctypes.get_errno())}; set memory_lock: off, and disable swap"


def has_lock_capability() -> bool:
    """Whether this process may lock any amount of memory (CAP_IPC_LOCK)."""
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("CapEff:"):
            return bool(int(line.split()[1], 16) & _CAP_IPC_LOCK)
    return False


def swap_is_on() -> bool:
    """Return whether the system has swap space, or True if that cannot be determined."""
    swaps = Path("/proc/swaps")
    return not swaps.exists() or len(swaps.read_text().splitlines()) > 1


def overwrite_freed_memory_soon() -> None:
    """Schedule passes over freed memory: one now, and more after in-flight requests and provider threads end."""
    loop = asyncio.get_running_loop()
    loop.call_soon(overwrite_freed_memory)
    for delay_s in OVERWRITE_DELAYS_S:
        loop.call_later(delay_s, _run_in_steps, _overwrite_steps())


def _run_in_steps(steps: Iterator[None]) -> None:
    for _ in steps:
        asyncio.get_running_loop().call_later(STEP_PAUSE_S, _run_in_steps, steps)
        return


def overwrite_freed_memory() -> None:
    """Overwrite freed memory in one blocking pass. Call this after all references to the keys are dropped."""
    for _ in _overwrite_steps():
        pass


def _overwrite_steps() -> Iterator[None]:
    gc.collect()  # reference cycles left by finished requests may hold secret values and tokens
    overhead = sys.getsizeof(b"")
    for size in range(overhead + 1, SMALL_BYTES_MAX + 1, 16):
        yield
        taken = [bytes(size - overhead) for _ in range(KEY_BLOCKS if size <= KEY_SIZE_MAX else SMALL_BLOCKS)]
        del taken
    if sys.platform == "linux" and hasattr(libc := ctypes.CDLL(None), "malloc_trim"):
        _overwrite_cached_blocks(libc)
        # The smallest block that Python asks malloc for fits into every larger one that is free.
        blocks = min(_free_bytes(libc), LARGE_BYTES_MAX) // SMALL_BYTES_MAX
        held = []
        for first in range(0, blocks, LARGE_STEP_BLOCKS):
            yield
            held.append([bytes(SMALL_BYTES_MAX) for _ in range(min(LARGE_STEP_BLOCKS, blocks - first))])
        while held:
            held.pop()
            yield
        libc.malloc_trim(0)  # returns free pages to the kernel, which zeroes them before reuse


def _overwrite_cached_blocks(libc: ctypes.CDLL) -> None:
    """Overwrite blocks that C libraries freed into malloc's LIFO thread caches, which calloc bypasses."""
    libc.malloc.restype = ctypes.c_void_p
    for size in range(24, CACHED_BYTES_MAX + 1, 16):
        blocks = [libc.malloc(size) for _ in range(_CACHED_BLOCKS)]
        for block in filter(None, blocks):
            ctypes.memset(block, 0, size)
        for block in blocks:
            libc.free(ctypes.c_void_p(block))


_MALLINFO_FIELDS = (
    "arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks", "fordblks", "keepcost",
)  # fmt: skip


class _MallInfo2(ctypes.Structure):
    """struct mallinfo2 of malloc.h, since glibc 2.33."""

    _fields_ = [(name, ctypes.c_size_t) for name in _MALLINFO_FIELDS]


class _MallInfo(ctypes.Structure):
    """struct mallinfo of malloc.h. Its counts wrap at 4 GiB."""

    _fields_ = [(name, ctypes.c_uint) for name in _MALLINFO_FIELDS]


def _free_bytes(libc: ctypes.CDLL) -> int:
    """Return the number of free bytes that malloc holds for reuse."""
    if hasattr(libc, "mallinfo2"):
        libc.mallinfo2.restype = _MallInfo2
        return int(libc.mallinfo2().fordblks)
    libc.mallinfo.restype = _MallInfo
    return int(libc.mallinfo().fordblks)
