"""Scrubbing: a replica gradually rereads all records and compares their content hash with the stored one.

This detects damage that would otherwise go unnoticed until a record is read: a corrupt block (through the store's
checksums), or an altered record with a valid checksum.

A pass reads a point-in-time view while writes continue. Obsolete files cannot be deleted until the pass ends.

A pass runs at startup, daily, and after replicas disagree; a mismatch is `Corruption`. It reads at 4 MiB/s, in steps of
64 KiB on the event loop, since reading holds the GIL in any thread.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import structlog

from holdfast.cluster.raft.divergence import REPLACE_NODE_ADVICE
from holdfast.cluster.raft.state_digest import ContentHash
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.raft.timing import Timing
from holdfast.proto.errors import Corruption

STEP_BYTES = 64 * 1024
"""Bytes read per event loop step, plus at most one record."""

RECORD_OVERHEAD_BYTES = 256
"""Added to each record's size, so that many small records are not read too fast."""

DOUBT_PAUSE_S = 60.0
"""The minimum interval between unscheduled scrubs of the stored records, in seconds."""

_log = structlog.get_logger(__name__)


@dataclass
class _Pass:
    """One verification of all stored records, as of log index `index`.

    `kept` is the stored checksum of the records, and `found` the checksum computed so far.
    """

    index: int
    kept: bytes
    records: Iterator[tuple[bytes, bytes]]
    found: ContentHash
    count: int = 0


class Scrub:
    """Rereads all records and verifies their checksum: at startup, and `scrub_interval_s` after each pass ends."""

    def __init__(self, machine: StateMachine, timing: Timing, now_s: float) -> None:
        self._machine = machine
        self._timing = timing
        self._pass: _Pass | None = None
        self._due_s = now_s
        self._suspected_s = float("-inf")
        self._budget_bytes = 0.0
        self._budget_at_s = now_s
        self.scrubbed_index = 0
        """The log index of the state that the last complete verification of all records read; 0 before the first."""

    @property
    def active(self) -> bool:
        """Whether a scrub, which rereads and verifies all records, is in progress."""
        return self._pass is not None

    def expedite(self, now_s: float) -> None:
        """Schedule another verification of all records as soon as the current one ends, because the
        state is suspect.
        """
        if now_s - self._suspected_s >= DOUBT_PAUSE_S:
            self._suspected_s = now_s
            self._due_s = float("-inf")

    def abandon(self) -> None:
        """Abort the current pass because the store is about to be replaced, and start over afterwards."""
        if self._pass is not None:
            self._pass = None
            self._due_s = float("-inf")

    def step(self, now_s: float) -> None:
        """Read the next records if they are due. Raises Corruption."""
        if self._pass is None and now_s < self._due_s:
            return
        rate = self._timing.scrub_bytes_per_s
        filled = self._budget_bytes + max(0.0, now_s - self._budget_at_s) * rate
        self._budget_bytes, self._budget_at_s = min(filled, rate * self._timing.tick_s * 2), now_s
        if self._budget_bytes < 0:
            return
        if self._pass is None:
            machine = self._machine
            self._pass = _Pass(machine.applied.index, machine.content, machine.records(), ContentHash())
            self._due_s = float("inf")
        self._read(self._pass, now_s)

    def _read(self, current: _Pass, now_s: float) -> None:
        size = 0
        for key, stored in current.records:
            current.found.replace(key, None, stored)
            current.count += 1
            size += len(key) + len(stored) + RECORD_OVERHEAD_BYTES
            if size >= STEP_BYTES:
                self._budget_bytes -= size
                return
        self._pass = None
        verify(current.found, current.kept)
        self.scrubbed_index = current.index
        self._due_s = min(self._due_s, now_s + self._timing.scrub_interval_s)
        _log.debug("state_scrubbed", index=current.index, records=current.count)


def verify(found: ContentHash, kept: bytes) -> None:
    """Raise Corruption if the computed content hash differs from the stored one."""
    if found.encoded() != kept:
        raise Corruption(
            "this node's records differ from what was written: one or more were altered, lost or added on"
            " disk. The other nodes keep running. " + REPLACE_NODE_ADVICE
        )
