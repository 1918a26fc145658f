"""Counts the resources in use on a node, so that a limit applies to all of its processes together."""

from typing import NamedTuple

from holdfast.core.fairness.tally import BUCKETS, CELL_BYTES, NamedTallies, Tally


class Usage(NamedTuple):
    """The requests and streams in progress, and the bytes in each pool of the byte budget."""

    requests: Tally
    streams: Tally
    client_bytes: Tally
    incoming_bytes: Tally
    outgoing_bytes: Tally
    tenant_bytes: NamedTallies

    @classmethod
    def private(cls) -> Usage:
        """Return the usage of a node with one process."""
        return cls(Tally(), Tally(), Tally(), Tally(), Tally(), NamedTallies())

    @classmethod
    def shared(cls, memory: memoryview, own: int) -> Usage:
        """Return one process's view of shared memory that has `shared_bytes` bytes. own: the process's index."""
        cells = memory.cast("q")
        processes = len(memory) // cls.shared_bytes(1)
        end = (len(cls._fields) - 1) * processes
        tallies = (Tally(cells[start : start + processes], own) for start in range(0, end, processes))
        return cls._make((*tallies, NamedTallies(cells[end:], own)))

    @classmethod
    def shared_bytes(cls, processes: int) -> int:
        """Return the size of the shared memory for a number of processes."""
        return (len(cls._fields) - 1 + BUCKETS) * processes * CELL_BYTES
