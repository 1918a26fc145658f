"""Counts the resources in use on a node, so that a limit applies to all of its processes together."""

from __future__ import annotations

from typing import NamedTuple

CELL_BYTES = 8


class Tally:
    """A sum with one cell for each process. A process writes only its own cell, so no lock is needed.

    cells: 64-bit integers, in shared memory if there are several processes. own: the index of this process's cell.
    """

    __slots__ = ("_cells", "_own")

    def __init__(self, cells: memoryview | None = None, own: int = 0) -> None:
        self._cells = [0] if cells is None else cells
        self._own = own

    @property
    def total(self) -> int:
        """The amount that all processes use."""
        return sum(self._cells)

    def add(self, amount: int) -> None:
        """Add to this process's amount."""
        self._cells[self._own] += amount

    def reset(self) -> None:
        """Set this process's amount to zero."""
        self._cells[self._own] = 0


class Usage(NamedTuple):
    """The requests and streams in progress, and the bytes of partly received requests and of unsent responses."""

    requests: Tally
    streams: Tally
    incoming_bytes: Tally
    outgoing_bytes: Tally

    @classmethod
    def private(cls) -> Usage:
        """Return the usage of a node with one process."""
        return cls(*(Tally() for _ in cls._fields))

    @classmethod
    def shared(cls, memory: memoryview, own: int) -> Usage:
        """Return one process's view of shared memory that has `shared_bytes` bytes. own: the process's index."""
        cells = memory.cast("q")
        processes = len(cells) // len(cls._fields)
        return cls(*(Tally(cells[start : start + processes], own) for start in range(0, len(cells), processes)))

    @classmethod
    def shared_bytes(cls, processes: int) -> int:
        """Return the size of the shared memory for a number of processes."""
        return len(cls._fields) * processes * CELL_BYTES
