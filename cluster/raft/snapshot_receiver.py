"""Snapshot reception: the worker thread writes chunks to a directory beside the state, then syncs and verifies them.

A reception survives lost sessions: a repeated offer of the same snapshot resumes it, and another snapshot restarts it.
This module does not change the state, the log or the commit index; `raft.py` and `snapshot_install.py` do.

At the end, the receiver compares the digest, opens the store, checks its position and state digest against the offer,
and reads every record. It reads in slices, so that the worker can sync the log in between and the node can still vote.
Any damage discards the whole snapshot, and the next offer starts over. Every message is term-checked like
AppendEntries. A chunk that fails its checksum closes the session.

A disk that rejects an incoming snapshot does not stop the node: the reception is dropped, and the leader offers the
snapshot again.
"""

from collections.abc import Callable, Generator

import structlog

from holdfast.cluster.raft.journal import Restart
from holdfast.cluster.raft.messages import (
    MalformedMessage,
    Message,
    SnapshotChunk,
    SnapshotOffer,
    SnapshotProgress,
)
from holdfast.cluster.raft.outbox import RunJob
from holdfast.cluster.raft.scrub import RECORD_OVERHEAD_BYTES, verify
from holdfast.cluster.raft.snapshot_sender import chunk_checksum
from holdfast.cluster.raft.state_digest import ContentHash
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.proto.errors import Corruption, HoldfastError, NoSpace, StorageFailed
from holdfast.storage.home import Reception, StateHome, checked_files

SLICE_BYTES = 1024 * 1024
"""How many bytes of a received snapshot's records one worker job verifies, including a fixed overhead per record.

The same worker syncs the log, and a vote must not wait until the whole snapshot has been read.
"""

_END = object()

_RETRYABLE = (NoSpace, StorageFailed)

_log = structlog.get_logger(__name__)


class IncomingSnapshot:
    """An incoming snapshot. `expected` is the offset of the next chunk, and `have` the number of bytes written."""

    def __init__(self, sender: str, offer: SnapshotOffer, reception: Reception) -> None:
        self.sender = sender
        self.id = offer.id
        self.attempt = offer.attempt
        self.restart = Restart(offer.at, offer.members)
        self.state_digest = offer.state_digest
        self.size = sum(size for _, size in offer.files)
        self.reception = reception
        self.expected = 0
        self.have = 0
        self.verified = False
        self.verification: Generator[None] | None = None

    def discard(self) -> None:
        """Remove the received data. Runs in the worker."""
        if self.verification is not None:
            self.verification.close()
        self.reception.discard()


class SnapshotReceiver:
    """Receives snapshots. `term` returns the current term; `on_failure` is called on a disk error."""

    def __init__(
        self,
        *,
        home: StateHome,
        run_job: RunJob,
        send: Callable[[str, Message], bool],
        term: Callable[[], int],
        wake: Callable[[], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._home = home
        self._run_job = run_job
        self._send = send
        self._term = term
        self._wake = wake
        self._on_failure = on_failure
        self._current: IncomingSnapshot | None = None

    @property
    def active(self) -> bool:
        """Whether a snapshot is being received."""
        return self._current is not None

    @property
    def ready(self) -> IncomingSnapshot | None:
        """A snapshot that is complete, durable and verified."""
        return self._current if self._current is not None and self._current.verified else None

    def offered(self, sender: str, offer: SnapshotOffer) -> None:
        """Handle the offer of a snapshot that this node needs. Raises MalformedMessage."""
        current = self._current
        if current is None or (current.sender, current.id) != (sender, offer.id):
            self.drop()
            try:
                files = checked_files(offer.files)
            except ValueError as error:
                raise MalformedMessage(str(error)) from error
            if offer.at.index == 0 or offer.members.index > offer.at.index:
                raise MalformedMessage("a snapshot offer has an invalid position")
            _log.info("snapshot_reception_begins", sender=sender, index=offer.at.index)
            current = self._current = IncomingSnapshot(sender, offer, self._home.receive(files))
        current.attempt = offer.attempt
        # Chunks of an earlier attempt may be lost, so the sender resumes after the last written byte.
        self._report(current)

    def _report(self, current: IncomingSnapshot) -> None:
        self._send(
            current.sender,
            SnapshotProgress(term=self._term(), id=current.id, attempt=current.attempt, have=current.have),
        )

    def received(self, sender: str, chunk: SnapshotChunk) -> None:
        """Handle a chunk, ignoring it if it is out of order. Raise MalformedMessage if it is corrupt."""
        current = self._current
        if current is None or (current.sender, current.id, current.expected) != (sender, chunk.id, chunk.offset):
            return
        last = chunk.offset + len(chunk.data) == current.size
        if chunk_checksum(chunk.offset, chunk.data) != chunk.check or last != bool(chunk.digest):
            raise MalformedMessage("a chunk of a snapshot was damaged")
        if chunk.offset + len(chunk.data) > current.size or (not chunk.data and not last):
            raise MalformedMessage("a snapshot chunk is empty or extends beyond the snapshot")
        current.expected += len(chunk.data)
        if last:
            current.expected += 1  # ignore all further chunks, including a duplicate of this one
        write = current.reception.write
        self._run_job(lambda: write(chunk.data), lambda error: self._written(current, chunk, error))

    def _written(self, current: IncomingSnapshot, chunk: SnapshotChunk, error: BaseException | None) -> None:
        if isinstance(error, _RETRYABLE):
            self._postpone(current, error)
            return
        if error is not None:
            self._on_failure(error)
            return
        current.have += len(chunk.data)
        if current is not self._current:
            return
        self._report(current)
        if chunk.digest:
            current.verification = _verify(current, chunk.digest)
            self._continue_verification(current, current.verification)

    def _postpone(self, current: IncomingSnapshot, error: HoldfastError) -> None:
        """Drop an incoming snapshot after a disk error that does not require stopping the node.

        The state is unchanged, and the leader offers the snapshot again.
        """
        if current is self._current:
            _log.error("snapshot_put_off", sender=current.sender, message=error.message)
            self.drop()

    def _continue_verification(self, current: IncomingSnapshot, verification: Generator[None]) -> None:
        ended: list[bool] = []

        def verify_next_chunk() -> None:
            ended.append(next(verification, _END) is _END)

        def on_verified(error: BaseException | None) -> None:
            if error is None and not ended[0] and current is self._current:
                self._continue_verification(current, verification)
            else:
                self._finished(current, error)

        self._run_job(verify_next_chunk, on_verified)

    def _finished(self, current: IncomingSnapshot, error: BaseException | None) -> None:
        if current is not self._current:
            return
        if isinstance(error, Corruption):
            # The leader repeats the offer, and the reception starts over.
            _log.error("snapshot_was_damaged", sender=current.sender, message=error.message)
            self.drop()
        elif isinstance(error, _RETRYABLE):
            self._postpone(current, error)
        elif error is not None:
            self._on_failure(error)
        else:
            current.verified = True
            self._wake()

    def drop(self) -> None:
        """Discard the Raft snapshot that is being received."""
        if self._current is not None:
            discard, self._current = self._current.discard, None
            self._run_job(discard, self._dropped)

    def _dropped(self, error: BaseException | None) -> None:
        if error is not None:
            self._on_failure(error)

    def installed(self) -> None:
        """Clean up after the ready snapshot was installed."""
        assert self.ready is not None, "what is installed was ready"
        self._current = None
        self._run_job(self._home.tidy, self._dropped)


def _verify(current: IncomingSnapshot, digest: bytes) -> Generator[None]:
    """Sync the snapshot, check its digest, open it as a store and read every record.

    Runs in the worker, and yields after each slice so that other jobs can run. Raises Corruption.
    """
    if current.reception.finish() != digest:
        raise Corruption("the snapshot's SHA-256 over names, sizes and contents differs from the leader's")
    store = current.reception.open()
    try:
        machine = StateMachine(store)
        if machine.applied != current.restart.at:
            raise Corruption("the snapshot's log position differs from the one in the offer")
        if machine.state_digest != current.state_digest:
            raise Corruption("the snapshot's state digest differs from the one in the offer")
        found, size = ContentHash(), 0
        for key, stored in machine.records():
            found.replace(key, None, stored)
            size += len(key) + len(stored) + RECORD_OVERHEAD_BYTES
            if size >= SLICE_BYTES:
                size = 0
                yield
        verify(found, machine.content)
        # RocksDB has replayed its write-ahead log; make the resulting writes durable too.
        store.sync()
    finally:
        store.close()
