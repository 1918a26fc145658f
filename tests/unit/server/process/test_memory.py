"""Memory locking and overwriting of freed memory, each in a subprocess."""

import asyncio
import hashlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.process_memory import find

from holdfast.server.process import memory
from holdfast.server.process.memory import has_lock_capability, swap_is_on

PREPARE = (
    "import sys, resource\n"
    "from holdfast.server.process.memory import lock_memory, overwrite_freed_memory, share_one_heap\n"
)
WITHOUT_PROC = "import holdfast.server.process.memory as memory\nmemory._read_data_bytes = lambda: None\n"


def run(script: str) -> str:
    result = subprocess.run([sys.executable, "-c", PREPARE + script], capture_output=True, text=True, timeout=60)
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_mlock_follows_auto_on_and_off_settings() -> None:
    locked = "print([l for l in open('/proc/self/status') if l.startswith('VmLck')][0].split()[1] != '0')"
    assert "False" in run(f"print(lock_memory('off'))\n{locked}")
    if has_lock_capability():
        for mode in ("auto", "on"):
            assert "False" not in run(f"assert lock_memory('{mode}')\n{locked}")


def test_mlock_denial_is_ignored_in_auto_mode_and_fatal_when_required() -> None:
    drop = (
        "import ctypes\n"
        "resource.setrlimit(resource.RLIMIT_MEMLOCK, (65536, 65536))\n"
        "import holdfast.server.process.memory as memory\n"
        "memory.has_lock_capability = lambda: False\n"
    )
    assert "False" in run(f"{drop}print(lock_memory('auto'))")
    refused = run(
        f"{drop}from holdfast.server.config import ConfigError\n"
        "try:\n  lock_memory('on')\nexcept ConfigError as error:\n  print(error)"
    )
    assert "memory_lock: locked memory is limited" in refused


def test_swap_is_detected() -> None:
    assert swap_is_on() == (len(Path("/proc/swaps").read_text().splitlines()) > 1)


def count_before_and_after_overwriting(setup: str, secret: str, width: int = 0) -> tuple[int, int]:
    """Count a key's copies in a subprocess while it holds an object, and after it has freed and overwritten that.

    secret: an expression for the object, which calls `key()`.
    width: count only the copies that are centered in this many bytes of spaces.
    """
    seed = os.urandom(16)
    script = PREPARE + (
        f"{setup}import hashlib\nkey = lambda: hashlib.sha256(bytes.fromhex('{seed.hex()}')).digest()\n"
        f"secret = {secret}\n"
        "print('held', flush=True)\nsys.stdin.readline()\n"
        "del secret\noverwrite_freed_memory()\nprint('overwritten', flush=True)\nsys.stdin.readline()\n"
    )
    # SHA-256 of the seed is not on the command line, so it is nowhere but in the object.
    needle = {"key": hashlib.sha256(seed).digest().center(width)}
    process = subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    with process:
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stdout.readline() == "held\n"
        before = find(process.pid, needle)["key"]
        process.stdin.write("\n")
        process.stdin.flush()
        assert process.stdout.readline() == "overwritten\n"
        after = find(process.pid, needle)["key"]
        process.stdin.write("\n")
    return before, after


@pytest.mark.parametrize(
    ("size", "setup"),
    [*((size, "") for size in (32, 64, 200, 450, 900)), pytest.param(900, WITHOUT_PROC, id="900-without-proc")],
)
def test_freed_objects_are_overwritten(size: int, setup: str) -> None:
    before, after = count_before_and_after_overwriting(setup, f"key().rjust({size})")
    assert before
    assert not after


FRAGMENTING = """
import contextlib
from concurrent.futures import ThreadPoolExecutor
share_one_heap()
with contextlib.redirect_stdout(sys.stderr):
    lock_memory("auto")
neighbors = []

def fragment(count, size):
    "Return objects that contain the key. Their neighbors stay allocated, so the kernel does not get the memory back."
    made = [bytes(size) if index % 20 == 0 else key().center(size) for index in range(count)]
    neighbors.extend(made[::20])
    return made
"""


@pytest.mark.parametrize(
    ("objects", "width"),
    [
        pytest.param("fragment(5_000, 20_000)", 0, id="100-MB-in-malloc"),
        pytest.param("fragment(200_000, 40)", 0, id="many-small-objects"),
        # The bare key can remain on the thread's stack, which is not overwritten.
        pytest.param("ThreadPoolExecutor().submit(fragment, 500, 20_000).result()", 4096, id="another-thread"),
    ],
)
def test_a_fragmented_heap_is_overwritten_completely(objects: str, width: int) -> None:
    before, after = count_before_and_after_overwriting(FRAGMENTING, objects, width)
    assert before > 400
    assert not after


@pytest.mark.parametrize("small_object", ["object()", "complex(index)"], ids=["16-bytes", "32-bytes"])
def test_a_freed_pool_is_overwritten_after_smaller_objects_have_reused_its_start(small_object: str) -> None:
    reusing = f"""
class Keys(list):
    def __del__(self):
        global neighbors
        self.clear()
        neighbors = []
        for index in range(50_000):
            neighbors.append(small := {small_object})
            if index > 10_000 and id(small) % 16_384 < 256:  # it is among the first of its pool
                break
"""
    before, after = count_before_and_after_overwriting(reusing, "Keys(key() for _ in range(10_000))")
    assert before > 9_000
    assert not after


def test_repeated_overwriting_does_not_grow_a_locked_process() -> None:
    grown = run(
        "lock_memory('auto')\n"
        "def resident_kib(): return int(open('/proc/self/status').read().split('RssAnon:')[1].split()[0])\n"
        "overwrite_freed_memory()\nbefore = resident_kib()\n"
        "for _ in range(5): overwrite_freed_memory()\n"
        "print(resident_kib() - before)"
    )
    assert int(grown.split()[-1]) < 5 * 1024


async def test_a_later_pass_lets_the_event_loop_run_between_its_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    steps, done, iterations = memory._overwrite_steps, asyncio.Event(), 0
    seen: list[int] = []

    def watched() -> Iterator[None]:
        for _ in steps():
            seen.append(iterations)
            yield
        done.set()

    monkeypatch.setattr(memory, "OVERWRITE_DELAYS_S", (0.0,))
    monkeypatch.setattr(memory, "overwrite_freed_memory", lambda: None)
    monkeypatch.setattr(memory, "_overwrite_steps", watched)
    memory.overwrite_freed_memory_soon()
    while not done.is_set():
        iterations += 1
        await asyncio.sleep(0)
    assert len(set(seen)) == len(seen) > 10


async def test_later_passes_of_repeated_seals_never_overlap(monkeypatch: pytest.MonkeyPatch) -> None:
    events: list[str] = []

    def steps() -> Iterator[None]:
        events.append("start")
        yield from [None] * 3
        events.append("end")

    monkeypatch.setattr(memory, "OVERWRITE_DELAYS_S", (0.0,))
    monkeypatch.setattr(memory, "STEP_PAUSE_S", 0.0)
    monkeypatch.setattr(memory, "overwrite_freed_memory", lambda: None)
    monkeypatch.setattr(memory, "_overwrite_steps", steps)
    for _ in range(2):
        events.clear()
        for _ in range(5):
            memory.overwrite_freed_memory_soon()
        for _ in range(100):
            await asyncio.sleep(0)
        assert events == ["start", "end"] * 2


def test_a_pass_in_steps_does_not_make_a_busy_process_grow() -> None:
    grown = run(
        "from holdfast.server.process import memory\n"
        "libc = memory._load_glibc()\n"
        "buffers = [bytes(60_000) for _ in range(2_000)]\n"
        "del buffers[::2]\n"
        "before = peak = libc.sbrk(0)\n"
        "for step, _ in enumerate(memory._overwrite_malloc_blocks(libc)):\n"
        "    peak = max(peak, libc.sbrk(0))\n"
        "    del buffers[:4]\n"
        "    buffers += [bytes(60_000) for _ in range(4)] if step % 2 else []\n"
        "    buffers += [bytes(100_000) for _ in range(2)] if step < 200 else []\n"
        "print(peak - before)"
    )
    assert int(grown) < 4 * 2**20


def test_objects_created_during_a_pass_do_not_keep_new_memory() -> None:
    grown = run(
        "from holdfast.server.process import memory\n"
        "overwrite_freed_memory()\nbefore = memory._read_data_bytes()\n"
        "kept = [[bytes(200) for _ in range(100)] for _ in range(3) for _ in memory._overwrite_steps()]\n"
        "print(memory._read_data_bytes() - before - 256 * 100 * len(kept))"
    )
    assert int(grown) < 4 * 2**20
