"""Snapshot transfer from the leader to members that need compacted entries.

One member is served at a time, from a copy of the state. The worker thread creates the copy while applying is paused,
so its position is known, and also reads it. Chunks are sent within an acknowledgement window and a rate limit. A
stalled transfer is offered again, and the response says how much the member has, so nothing is resent after a lost
session. Only new bytes count as progress, because a member with a hung disk still responds to every offer.

Having the whole snapshot counts too, because it takes long to verify. Without progress, the copy is retained for
`snapshot_keep_s`, also across a lost session. Members take turns, voters first. A member that receives less than one
window in `snapshot_turn_s` yields to the next, and resumes on its next turn. Once the log after the snapshot exceeds
half the lag limit, the rate limit is lifted; if the log still outruns the transfer, it restarts (`snapshot_outrun`).
Only AppendEntries determines whether a member still needs the snapshot: probes continue, and the first one that matches
ends the transfer.

Each chunk of 256 KiB has a checksum. The last chunk carries the SHA-256 over all names, sizes and contents.

A disk error while a snapshot is copied, read or discarded stops the sender (law 7), because a copy's files are hard
links to the live state, which is then unreadable too. A member with a healthy disk becomes leader and takes over the
transfer.
"""

import random  # noqa: TID251 - for the type; the generator is passed in
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import structlog

from holdfast.cluster.raft.entries import Position
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.log_compaction import lag
from holdfast.cluster.raft.membership import Step
from holdfast.cluster.raft.messages import Message, SnapshotChunk, SnapshotOffer, SnapshotProgress
from holdfast.cluster.raft.outbox import RunJob
from holdfast.cluster.raft.progress import Progress
from holdfast.cluster.raft.state_copy import Copier
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.storage.home import StateCopy, StateHome, digest_of_names

_UNTHROTTLED_LAG = 0.5
"""A snapshot is sent without a rate limit once the log after it exceeds this fraction of the allowed member lag."""

_log = structlog.get_logger(__name__)


def chunk_checksum(offset: int, data: bytes) -> int:
    """Return the checksum of a chunk."""
    return zlib.crc32(data, zlib.crc32(offset.to_bytes(8, "big")))


class Snapshot:
    """A copy of the state that is being sent. `read` runs in the worker, one at a time."""

    def __init__(self, identity: bytes, at: Position, state_digest: bytes, members: Step, copy: StateCopy) -> None:
        self.id = identity
        self.at = at
        self.state_digest = state_digest
        self.members = members
        self.copy = copy
        self.size = sum(size for _, size in copy.files)
        self._digest = digest_of_names(copy.files)
        self._digested = 0

    @property
    def read_until(self) -> int:
        """The highest offset of the snapshot that has been read for sending; no member can have received more."""
        return self._digested

    def read(self, offset: int, size: int) -> tuple[bytes, bytes]:
        """Return a chunk of the stream and, with the last chunk, the digest of the whole stream."""
        data = self.copy.read(offset, size)
        assert offset <= self._digested, "a snapshot is read from its beginning"
        self._digest.update(data[self._digested - offset :])
        self._digested = max(self._digested, offset + len(data))
        return data, self._digest.digest() if offset + len(data) == self.size else b""


@dataclass
class _Transfer:
    """A snapshot transfer to one member.

    begun: the member has responded to the offer.
    acknowledged: the number of bytes that the member has confirmed.
    next: the offset of the next byte to send.
    goal: the offset that the member must acknowledge by the time `judged_s`, or the next waiting member is served.
    """

    member: str
    attempt: int = 0
    begun: bool = False
    acknowledged: int = 0
    next: int = 0
    retry_due_s: float = float("-inf")
    goal: int = 0
    judged_s: float = float("inf")


class SnapshotSender:
    """Sends snapshots during one term. `on_failure` is called on a disk error."""

    def __init__(
        self,
        *,
        term: int,
        home: StateHome,
        machine: StateMachine,
        journal: Journal,
        timing: Timing,
        limits: Limits,
        rng: random.Random,
        run_job: RunJob,
        send: Callable[[str, Message], bool],
        wake: Callable[[], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._term = term
        self.copier = Copier(home, machine, run_job, purpose="copy", on_failure=on_failure)
        self._journal = journal
        self._timing = timing
        self._limits = limits
        self._rng = rng
        self._run_job = run_job
        self._send = send
        self._wake = wake
        self._on_failure = on_failure
        self._snapshot: Snapshot | None = None
        self._transfer: _Transfer | None = None
        self._busy = False
        self._ended = False
        self._attempts = 0
        self._turns: dict[str, int] = {}
        self._turn = 0
        self._have: dict[str, int] = {}
        self._used_s = float("-inf")
        self._budget_bytes = 0.0
        self._budget_at_s = float("-inf")

    @property
    def holds_from(self) -> int | None:
        """The index above which the log must be retained, so that the receiver can continue after the snapshot."""
        return self._snapshot.at.index if self._snapshot is not None else None

    @property
    def active(self) -> bool:
        """Whether a snapshot is being created, retained or sent."""
        return self._snapshot is not None or self._transfer is not None

    def step(self, progress: Mapping[str, Progress], now_s: float) -> None:
        """Start, advance or end transfers."""
        waiting = {name: p for name, p in progress.items() if p.needs_snapshot and not p.lost_entries}
        heard_s = now_s - self._timing.away_s
        connected = [name for name, p in waiting.items() if p.connected and p.contact_s >= heard_s]
        if self._transfer is not None and self._transfer.member not in connected:
            _log.info("snapshot_transfer_ended", member=self._transfer.member)
            self._transfer = None
        if self._transfer is not None and len(connected) > 1 and self._is_stuck(self._transfer, now_s):
            _log.warning("snapshot_turn_ended", member=self._transfer.member, waiting=len(connected) - 1)
            self._transfer = None
        if self._transfer is None and connected:
            self._transfer = self._next_turn(connected)
        if self._busy or self.copier.busy:
            return
        # A member that reconnects soon resumes the same snapshot, but the log is not retained indefinitely for a
        # transfer that makes no progress.
        if self._snapshot is None:
            self._used_s = now_s
        if not waiting or now_s - self._used_s > self._timing.snapshot_keep_s:
            self._drop_snapshot()
        elif self._transfer is None:
            return
        elif self._snapshot is None:
            self.copier.copy(self._copied, wanted=lambda: not self._ended)
        elif self._snapshot.at.index < self._journal.base.index:
            _log.warning(
                "snapshot_outrun",
                member=self._transfer.member,
                advice="the log grows faster than this member receives the snapshot, so the transfer restarts: check"
                " the member's network link and disk",
            )
            self._drop_snapshot()
        else:
            self._advance(self._snapshot, self._transfer, now_s)

    def _next_turn(self, waiting: Sequence[str]) -> _Transfer:
        """Start a transfer to the least recently served member; among those never served, voters go first."""
        voters = self._journal.configurations.voters
        member = min(waiting, key=lambda name: (self._turns.get(name, 0), name not in voters, name))
        self._turn += 1
        self._turns[member] = self._turn
        return _Transfer(member)

    def _is_stuck(self, transfer: _Transfer, now_s: float) -> bool:
        """Return whether a member receives its snapshot too slowly, or has all of it and is still processing it."""
        if now_s < transfer.judged_s:
            return False
        stuck = transfer.acknowledged < transfer.goal
        self._set_next_goal(transfer, now_s)
        return stuck

    def _set_next_goal(self, transfer: _Transfer, now_s: float) -> None:
        transfer.judged_s = now_s + self._timing.snapshot_turn_s
        size = self._snapshot.size if self._snapshot is not None else 0
        end = max(size, transfer.acknowledged + 1)
        transfer.goal = min(transfer.acknowledged + self._limits.snapshot_window_bytes, end)

    def _copied(self, at: Position, state_digest: bytes, copy: StateCopy) -> None:
        identity = self._rng.getrandbits(128).to_bytes(16, "big")
        self._snapshot = Snapshot(identity, at, state_digest, self._journal.configurations.at(at.index), copy)
        if self._ended:
            self._drop_snapshot()
            return
        _log.info("snapshot_made", index=at.index, size_bytes=self._snapshot.size)
        self._wake()

    def _drop_snapshot(self) -> None:
        if self._snapshot is not None:
            copy, self._snapshot = self._snapshot.copy, None
            self._transfer = None  # its offsets refer to this snapshot
            self._have.clear()
            self._run_job(copy.discard, self._discarded)

    def _discarded(self, error: BaseException | None) -> None:
        if error is not None:
            self._on_failure(error)

    def end(self) -> None:
        """Stop sending, because leadership has ended."""
        self._ended = True
        self._transfer = None
        if not self._busy and not self.copier.busy:
            self._drop_snapshot()

    # One transfer

    def _advance(self, snapshot: Snapshot, transfer: _Transfer, now_s: float) -> None:
        if now_s >= transfer.retry_due_s:
            transfer.retry_due_s = now_s + self._timing.snapshot_retry_s
            transfer.begun = False
            self._attempts += 1
            if not transfer.attempt:
                self._set_next_goal(transfer, now_s)
            transfer.attempt = self._attempts
            offer = SnapshotOffer(
                term=self._term,
                id=snapshot.id,
                attempt=transfer.attempt,
                at=snapshot.at,
                members=snapshot.members,
                files=snapshot.copy.files,
                state_digest=snapshot.state_digest,
            )
            self._send(transfer.member, offer)
        in_flight = transfer.next - transfer.acknowledged
        if (
            transfer.begun
            and transfer.next < snapshot.size
            and in_flight < self._limits.snapshot_window_bytes
            and self._may_send(snapshot, now_s)
        ):
            self._busy = True
            self._read(snapshot, transfer, transfer.next)

    def _may_send(self, snapshot: Snapshot, now_s: float) -> bool:
        """Apply the snapshot rate limit, a token bucket of two chunks.

        The limit is lifted when the log grows so fast that the entries after the snapshot could be compacted.
        """
        if lag(self._journal, self._limits, snapshot.at.index) > _UNTHROTTLED_LAG:
            return True
        chunk = self._limits.snapshot_chunk_bytes
        filled = self._budget_bytes + max(0.0, now_s - self._budget_at_s) * self._timing.snapshot_bytes_per_s
        self._budget_bytes, self._budget_at_s = min(filled, 2 * chunk), now_s
        if self._budget_bytes < chunk:
            return False
        self._budget_bytes -= chunk
        return True

    def _read(self, snapshot: Snapshot, transfer: _Transfer, offset: int) -> None:
        parts: list[tuple[bytes, bytes]] = []

        def done(error: BaseException | None) -> None:
            self._busy = False
            if error is not None:
                self._on_failure(error)
            elif self._ended:
                self._drop_snapshot()
            elif self._transfer is transfer and transfer.begun and transfer.next == offset:
                data, digest = parts[0]
                chunk = SnapshotChunk(
                    term=self._term,
                    id=snapshot.id,
                    offset=offset,
                    data=data,
                    check=chunk_checksum(offset, data),
                    digest=digest,
                )
                if self._send(transfer.member, chunk):
                    transfer.next = offset + len(data)
                self._wake()

        self._run_job(lambda: parts.append(snapshot.read(offset, self._limits.snapshot_chunk_bytes)), done)

    def progressed(self, member: str, message: SnapshotProgress, now_s: float) -> None:
        """Handle a member's report of how much of the snapshot it has received."""
        transfer, snapshot = self._transfer, self._snapshot
        if (
            transfer is None
            or snapshot is None
            or (transfer.member, snapshot.id, transfer.attempt) != (member, message.id, message.attempt)
            or message.have > snapshot.read_until
        ):
            return
        if not transfer.begun:
            transfer.begun = True
            transfer.acknowledged = transfer.next = message.have
        elif message.have > transfer.acknowledged:
            transfer.acknowledged = message.have
            transfer.next = max(transfer.next, message.have)
        else:
            return
        # A member that has the whole snapshot may need a long time to verify it.
        if message.have > self._have.get(member, 0) or message.have == snapshot.size:
            self._have[member] = message.have
            self._used_s = now_s
        transfer.retry_due_s = now_s + self._timing.snapshot_retry_s
