"""Copies of the state at a known position, for a member (`snapshot_sender.py`) or a snapshot file.

The worker first flushes the memtable and then creates the copy. Applying is paused during the second step, so that the
copy's position is known.
"""

from collections.abc import Callable
from dataclasses import dataclass

from holdfast.cluster.raft.entries import Position
from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.outbox import RunJob
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.storage.home import StateCopy, StateHome

OnCopied = Callable[[Position, bytes, StateCopy], None]
"""Called with the position of the copy, the digest of the state there, and the copy."""


@dataclass(frozen=True)
class CopiedState:
    """A copy of the state at `at`, with the configuration at that position. The caller must discard it."""

    at: Position
    members: Configuration
    copy: StateCopy


class Copier:
    """Creates one copy at a time.

    purpose: names the copy's directory, so that copies for different purposes can coexist.
    on_failure: called on a disk error.
    copying: while True, no entry may be applied.
    """

    def __init__(
        self,
        home: StateHome,
        machine: StateMachine,
        run_job: RunJob,
        *,
        purpose: str,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._home = home
        self._machine = machine
        self._run_job = run_job
        self._purpose = purpose
        self._on_failure = on_failure
        self.busy = False
        self.copying = False

    def copy(self, on_copied: OnCopied, *, wanted: Callable[[], bool] = lambda: True) -> None:
        """Create a point-in-time copy of the state, unless `wanted` returns False after the memtable flush."""
        assert not self.busy, "one copy at a time"
        self.busy = True
        self._run_job(self._home.prepare, lambda error: self._prepared(on_copied, wanted, error))

    def _prepared(self, on_copied: OnCopied, wanted: Callable[[], bool], error: BaseException | None) -> None:
        if error is not None or not wanted():
            self.busy = False
            if error is not None:
                self._on_failure(error)
            return
        at, digest, copies = self._machine.applied, self._machine.state_digest, list[StateCopy]()
        self.copying = True
        self._run_job(
            lambda: copies.append(self._home.copy(self._purpose)),
            lambda error: self._copied(at, digest, copies, on_copied, error),
        )

    def _copied(
        self,
        at: Position,
        digest: bytes,
        copies: list[StateCopy],
        on_copied: OnCopied,
        error: BaseException | None,
    ) -> None:
        self.busy = self.copying = False
        if error is not None:
            self._on_failure(error)
        else:
            on_copied(at, digest, copies[0])
