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

PREPARE = "import sys, resource\nfrom holdfast.server.process.memory import lock_memory, overwrite_freed_memory\n"
BEFORE_GLIBC_2_33 = """
import ctypes
class OldLibrary(ctypes.CDLL):
    def __getitem__(self, name):
        if name == "mallinfo2":
            raise AttributeError(name)
        return super().__getitem__(name)
ctypes.CDLL = OldLibrary
"""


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


@pytest.mark.parametrize(
    ("size", "setup"),
    [*((size, "") for size in (32, 64, 200, 450, 900)), pytest.param(900, BEFORE_GLIBC_2_33, id="900-old-glibc")],
)
def test_freed_objects_are_overwritten(size: int, setup: str) -> None:
    """The subprocess reports after freeing its object, and again after overwriting freed memory."""
    seed = os.urandom(16)
    script = PREPARE + (
        f"{setup}import hashlib\nseed = bytes.fromhex('{seed.hex()}')\n"
        f"secret = (hashlib.sha256(seed).digest() * 40)[:{size}]\n"
        "print('held', flush=True)\nsys.stdin.readline()\n"
        "del secret\noverwrite_freed_memory()\nprint('overwritten', flush=True)\nsys.stdin.readline()\n"
    )
    # SHA-256 of the seed is not on the command line, so it is nowhere but in the object.
    needle = {"secret": (hashlib.sha256(seed).digest() * 40)[:size]}
    process = subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    with process:
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stdout.readline() == "held\n"
        assert find(process.pid, needle)["secret"]
        process.stdin.write("\n")
        process.stdin.flush()
        assert process.stdout.readline() == "overwritten\n"
        assert not find(process.pid, needle)["secret"]
        process.stdin.write("\n")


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
    assert len(set(seen)) == len(seen) > 20
