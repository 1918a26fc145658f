"""Keeps keys out of swap and out of freed memory. Fully effective only on Linux with glibc.

Python cannot wipe an object. On sealing, the node drops all references to keys. It then allocates blocks of each size
and fills them with zeros, until the allocator has no free block left and asks the kernel for more memory. All threads
share one malloc heap, so this also reaches what other threads have freed. It does not reach the few small blocks that
malloc caches for each other thread, stacks, or the unused part of a block that is allocated again.

The time grows with the free memory. Later passes may run while the node is serving again, so they yield to the event
loop between steps, and stop early if the node needs the blocks that they hold.
"""

import asyncio
import ctypes
import gc
import itertools
import os
import resource
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Literal
from weakref import WeakKeyDictionary

import structlog

from holdfast.common.file_kinds import exists
from holdfast.server.config import ConfigError

MemoryLock = Literal["auto", "on", "off"]

_MCL_CURRENT, _MCL_FUTURE, _MCL_ONFAULT = 1, 2, 4  # sys/mman.h
_M_ARENA_MAX = -8  # malloc.h
_CAP_IPC_LOCK = 1 << 14  # linux/capability.h

OVERWRITE_DELAYS_S = (2.0, 10.0, 30.0)
"""The delays after sealing at which freed memory is overwritten again, in seconds."""

STEP_PAUSE_S = 0.001
_STEP_BLOCKS_MAX = 4096
_STEP_BYTES_MAX = 1024 * 1024

_GROWTH_BYTES_MAX = 1024 * 1024
"""A pass in steps stops once other work has grown the heap by this much, for lack of the blocks that the pass holds."""

_BLIND_STEPS = 12
"""The number of steps for each block size if the size of the process is unknown."""

_BLIND_HEAP_BYTES = 2**32
"""The assumed size of malloc's heap in that case."""

_OBJECT_SIZES = range(16, 512 + 1, 16)
"""The size classes of Python's own allocator. It leaves larger objects to malloc."""

_SMALLEST_OBJECTS: dict[int, Callable[[], object]] = {16: object, 32: partial(complex, 0, 0)}
"""Objects that fill the blocks that are too small for bytes. No key fits there, but their pool may have held keys."""

_POOL_FILLER_SIZE = 480
"""The largest size class that fills a pool of Python's allocator to within 16 bytes of its end."""

_MALLOC_SIZES = tuple(2**exponent - 8 for exponent in range(16, 4, -1))
"""Block sizes from 64 KiB down to malloc's smallest, without its header. Each fills the gaps that the last has left."""

CACHED_BYTES_MAX = 1032
"""malloc keeps blocks up to this size in caches of each thread (glibc's tcache, seven of each size)."""

_CACHED_BLOCKS = 32

_is_pass_waiting: WeakKeyDictionary[asyncio.AbstractEventLoop, bool] = WeakKeyDictionary()
"""For each event loop that is running a pass in steps, whether another pass must follow."""

log = structlog.stdlib.get_logger(__name__)


def share_one_heap() -> None:
    """Make all threads allocate from one malloc arena. Call this before a thread is started.

    By default glibc gives each thread its own, whose free blocks no other thread can reuse or overwrite.
    """
    if (libc := _load_glibc()) is not None:
        libc.mallopt(_M_ARENA_MAX, 1)


def _load_glibc() -> ctypes.CDLL | None:
    """Return the C library if it is glibc. Its calls keep the GIL, which a busy thread would be slow to give back."""
    if sys.platform != "linux" or not hasattr(libc := ctypes.PyDLL(None), "malloc_trim"):
        return None
    libc.malloc.restype = libc.sbrk.restype = ctypes.c_void_p
    libc.sbrk.argtypes = [ctypes.c_ssize_t]
    libc.malloc_usable_size.argtypes = libc.free.argtypes = [ctypes.c_void_p]
    return libc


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
    return not exists(swaps) or len(swaps.read_text().splitlines()) > 1


def overwrite_freed_memory_soon() -> None:
    """Schedule passes over freed memory: one now, and more after in-flight requests and provider threads end."""
    loop = asyncio.get_running_loop()
    loop.call_soon(overwrite_freed_memory)
    for delay_s in OVERWRITE_DELAYS_S:
        loop.call_later(delay_s, _start_pass)


def _start_pass() -> None:
    """Start a pass in steps, or have one follow the pass that is running.

    Overlapping passes would take the blocks that the other frees, and hold them while the process has to grow.
    """
    loop = asyncio.get_running_loop()
    is_running = loop in _is_pass_waiting
    _is_pass_waiting[loop] = is_running
    if not is_running:
        _run_in_steps(_overwrite_steps())


def _run_in_steps(steps: Iterator[None]) -> None:
    loop = asyncio.get_running_loop()
    is_finished = True  # also if a step raises
    try:
        for _ in steps:
            is_finished = False
            loop.call_later(STEP_PAUSE_S, _run_in_steps, steps)
            break
    finally:
        if is_finished and _is_pass_waiting.pop(loop):
            loop.call_soon(_start_pass)


def overwrite_freed_memory() -> None:
    """Overwrite freed memory in one blocking pass. Call this after all references to the keys are dropped."""
    for _ in _overwrite_steps():
        pass


def _overwrite_steps() -> Iterator[None]:
    gc.collect()  # reference cycles left by finished requests may hold secret values and tokens
    yield
    _overwrite_objects()
    yield
    if (libc := _load_glibc()) is not None:
        _overwrite_cached_blocks(libc)
        yield from _overwrite_malloc_blocks(libc)
        libc.malloc_trim(0)  # only saves memory; while memory is locked, it releases just the end of the heap


def _overwrite_objects() -> None:
    """Overwrite the free blocks of Python's allocator.

    The empty pools, which serve any size, are filled first and stay allocated, so that each is overwritten only once.
    This is one step: objects that other work created meanwhile would need new memory, and keep it allocated.
    """
    pools: list[list[object]] = []
    _take_objects(_POOL_FILLER_SIZE, pools)
    for size in _OBJECT_SIZES:
        _take_objects(size, [])


def _take_objects(size: int, taken: list[list[object]]) -> None:
    """Allocate zeroed objects of one size class until the process has to grow for them."""
    create = _SMALLEST_OBJECTS.get(size) or partial(bytes, size - sys.getsizeof(b""))
    for step in itertools.count(1):
        objects: list[object] = [None] * _count_step_blocks(size)  # allocated first, so that it is not seen as growth
        before = _read_data_bytes()
        for index in range(len(objects)):
            objects[index] = create()
        after = _read_data_bytes()
        taken.append(objects)
        is_exhausted = after > before if before and after else step >= _BLIND_STEPS
        if is_exhausted:
            return


def _overwrite_malloc_blocks(libc: ctypes.CDLL) -> Iterator[None]:
    """Allocate zeroed blocks of each size until one lies outside the present heap, and then free them.

    Each block points to the one before it, because a list would itself occupy free blocks without overwriting them.
    """
    end = libc.sbrk(0)
    heap = range(end - (_read_data_bytes() or _BLIND_HEAP_BYTES), end)  # another allocator's blocks are never in it
    last: int | None = None
    growth = 0
    for size in _MALLOC_SIZES:
        for count in itertools.count():
            if count % _count_step_blocks(size) == 0:
                before = libc.sbrk(0)
                yield
                growth += max(0, libc.sbrk(0) - before)
            if growth > _GROWTH_BYTES_MAX:
                break
            if block := _allocate_zeroed(libc, size):
                ctypes.c_void_p.from_address(block).value = last
                last = block
            if not block or block not in heap:
                break
    while last:
        for _ in range(_STEP_BLOCKS_MAX):
            if last:
                block, last = last, ctypes.c_void_p.from_address(last).value
                libc.free(block)
        yield


def _overwrite_cached_blocks(libc: ctypes.CDLL) -> None:
    """Overwrite the blocks in this thread's malloc cache, which serves only requests of exactly their size."""
    for size in range(24, CACHED_BYTES_MAX + 1, 16):
        for block in [_allocate_zeroed(libc, size) for _ in range(_CACHED_BLOCKS)]:
            libc.free(block)


def _allocate_zeroed(libc: ctypes.CDLL, size: int) -> int:
    """Return the address of a zeroed block, or 0. Unlike calloc, this uses the thread's cache."""
    block: int = libc.malloc(size) or 0
    if block:
        ctypes.memset(block, 0, libc.malloc_usable_size(block))
    return block


def _count_step_blocks(size: int) -> int:
    return min(_STEP_BLOCKS_MAX, _STEP_BYTES_MAX // size)


def _read_data_bytes() -> int | None:
    """Return the size of the process's writable address space, or None if it is unknown."""
    try:
        with Path("/proc/self/statm").open("rb", buffering=0) as file:
            _size, _resident, _shared, _text, _library, data, _dirty = file.read(200).split()
    except OSError:
        return None
    return int(data) * resource.getpagesize()
