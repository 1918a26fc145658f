"""Ties the hash chain of a worker process to the node's own chain, so that a missing worker log is detectable.

A worker writes its own chain for each device. The main process records the start and the end of that chain as events on
the same device, and `holdfast audit verify` compares those events with the lines that it is given.
"""

from collections.abc import Sequence
from typing import Protocol

OPENED, STARTED, ENDED = "worker_chain_opened", "worker_chain_started", "worker_chain_ended"
"""The events: the first line of a worker's chain, and its start and its end in the node's chain."""

END_WAIT_S = 3.0
"""How long the main process waits for the workers' chains to end before it closes a device, in seconds."""


class MainAudit(Protocol):
    """The audit devices of the main process, as a worker uses them. A device is identified by its UUID."""

    @property
    def worker(self) -> int:
        """This worker's number, from 1."""
        ...

    async def start_chain(self, device: str, chain: str) -> None:
        """Record in the node's chain that a worker's chain has started. Raises AuditFailed."""
        ...

    def end_chain(self, chain: str, lines: int) -> None:
        """Record in the node's chain how many lines a worker's chain has."""
        ...

    async def record(self, device: str, entries: Sequence[bytes]) -> None:
        """Append entries to the node's own chain. Raises AuditFailed."""
        ...


class MainSink:
    """Sends a worker's entries to the main process, for a destination that only one process can write to."""

    def __init__(self, main: MainAudit, device: str) -> None:
        self._main = main
        self._device = device

    async def write(self, entry: bytes) -> None:
        """Store one entry."""
        await self.write_all((entry,))

    async def write_all(self, entries: Sequence[bytes]) -> None:
        """Store several entries."""
        await self._main.record(self._device, entries)

    async def close(self) -> None:
        """Do nothing: the main process owns the device."""
