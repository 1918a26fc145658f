"""Sums to which all processes of a node contribute."""

import hashlib

CELL_BYTES = 8

BUCKETS = 2**15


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


class NamedTallies:
    """A `Tally` for every name, in fixed memory: a count-min sketch, which can only overestimate.

    cells: BUCKETS integers for each process.
    """

    def __init__(self, cells: memoryview | None = None, own: int = 0) -> None:
        self._cells = memoryview(bytearray(BUCKETS * CELL_BYTES)).cast("q") if cells is None else cells
        self._start = own * BUCKETS

    def total(self, name: str) -> int:
        """Return the amount that all processes use under a name."""
        return min(sum(self._cells[bucket::BUCKETS]) for bucket in _buckets(name))

    def add(self, name: str, amount: int) -> None:
        """Add to this process's amount under a name."""
        for bucket in _buckets(name):
            self._cells[self._start + bucket] += amount

    def reset(self) -> None:
        """Set all of this process's amounts to zero."""
        self._cells[self._start : self._start + BUCKETS] = memoryview(bytes(BUCKETS * CELL_BYTES)).cast("q")


def _buckets(name: str) -> set[int]:
    number = int.from_bytes(hashlib.blake2s(name.encode()).digest())
    return {number % BUCKETS, number // BUCKETS % BUCKETS}
