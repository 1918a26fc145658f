"""Searches another process's memory for bytes that a debugger, a core dump or swap would expose.

Reading the memory of a process that is not dumpable needs CAP_SYS_PTRACE, which root has.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path

CHUNK_BYTES = 1024 * 1024
_UNTOUCHED = bytes(CHUNK_BYTES)


def find(pid: int, needles: Mapping[str, bytes]) -> dict[str, int]:
    """Count the occurrences of each needle, by name.

    A needle must not be all zeros. Raises PermissionError if the memory cannot be read.
    """
    overlap = max(len(needle) for needle in needles.values()) - 1
    found = dict.fromkeys(needles, 0)
    with Path(f"/proc/{pid}/mem").open("rb", buffering=0) as memory:
        for begin, end in _readable(pid):
            tail = b""
            for offset in range(begin, end, CHUNK_BYTES):
                try:
                    memory.seek(offset)
                    chunk = memory.read(min(CHUNK_BYTES, end - offset))
                except OSError, ValueError, OverflowError:  # a device's pages, or unmapped meanwhile
                    tail = b""
                    continue
                if chunk == _UNTOUCHED:  # most of what a process has reserved
                    tail = b""
                    continue
                window = tail + chunk
                for name, needle in needles.items():
                    found[name] += _count(window, needle, len(tail))
                tail = window[-overlap:] if overlap else b""
    return found


def _count(window: bytes, needle: bytes, seen: int) -> int:
    """Count the occurrences that extend beyond the first `seen` bytes, which were already searched."""
    count, at = 0, window.find(needle)
    while at >= 0:
        count += at + len(needle) > seen
        at = window.find(needle, at + 1)
    return count


def _readable(pid: int) -> Iterator[tuple[int, int]]:
    for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
        span, flags, *rest = line.split()
        if flags.startswith("r") and rest[-1] not in ("[vvar]", "[vsyscall]", "[vvar_vclock]"):
            begin, end = (int(part, 16) for part in span.split("-"))
            yield begin, end
