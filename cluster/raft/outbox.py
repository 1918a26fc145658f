"""Messages that may be sent only after the log is durable, and the scheduling of the syncs.

Votes, vote requests and acknowledgements are posted here. `flush` starts a sync if there are unwritten changes and no
sync is running. Messages posted before a sync starts are sent when it finishes; later ones wait for the next sync.
"""

from collections.abc import Callable

from holdfast.cluster.raft.disk_speed import DiskSpeed
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.messages import AppendReply, Message

Job = Callable[[], None]
OnJobDone = Callable[[BaseException | None], None]
RunJob = Callable[[Job, OnJobDone], None]
"""Runs a blocking job in the worker, in order, and reports the result on the event loop thread."""


WAITING_MAX = 128
"""When more messages than this wait for a log sync, redundant acknowledgements among them are dropped."""


class Outbox:
    """A FIFO queue of messages that wait for a sync.

    deliver: sends a message to a member, which may be this node.
    on_synced: called after each sync.
    on_failure: called if a sync fails; no waiting message is then sent.
    last_sync_s: the duration of the latest sync; 0 before the first.
    """

    def __init__(
        self,
        journal: Journal,
        *,
        disk: DiskSpeed,
        run_job: RunJob,
        clock: Callable[[], float],
        deliver: Callable[[str, Message], None],
        on_synced: Callable[[], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._journal = journal
        self._disk = disk
        self._run_job = run_job
        self._clock = clock
        self._sync_began_s = 0.0
        self._expected_s = float("inf")
        self.last_sync_s = 0.0
        self._deliver = deliver
        self._on_synced = on_synced
        self._on_failure = on_failure
        self._waiting: list[tuple[str, Message]] = []
        self._syncing = False
        self._failed = False

    def post(self, node_id: str, message: Message) -> None:
        """Deliver the message once the journal's current content is durable."""
        self._waiting.append((node_id, message))
        if len(self._waiting) > WAITING_MAX:
            self._waiting = self._without_redundant()

    @property
    def due(self) -> bool:
        """Whether a log sync must be started or waiting messages can be sent."""
        return not self._syncing and (bool(self._waiting) or self._journal.dirty)

    def busy_s(self, now_s: float) -> float:
        """Return how long the current sync has been running, or 0 if none is."""
        return now_s - self._sync_began_s if self._syncing else 0.0

    def flush(self) -> None:
        """Start a sync if one is due, or send the messages that need none."""
        if self._syncing or self._failed:
            return
        if not self._journal.dirty:
            if self._waiting:
                self._release(self._take())
            return
        self._sync()

    def probe(self, now_s: float) -> None:
        """Sync a slow disk that has been idle, to measure it again; or any disk if an expected sync is overdue."""
        is_due = now_s >= self._disk.probe_due_s or now_s >= self._expected_s
        if is_due and not (self._syncing or self._failed):
            self._sync()

    def expect_sync(self, by_s: float) -> None:
        """Have `probe` write and sync the journal at this time, unless anything else does so first."""
        self._expected_s = min(self._expected_s, by_s)

    def _sync(self) -> None:
        self._expected_s = float("inf")
        leaving = self._take()
        sync = self._journal.begin_sync()

        def job() -> None:
            sync()
            self._disk.end(self._clock())

        self._syncing = True
        self._sync_began_s = self._clock()
        self._disk.begin(self._sync_began_s)
        self._run_job(job, lambda error: self._synced(leaving, error))

    def _take(self) -> list[tuple[str, Message]]:
        leaving, self._waiting = self._waiting, []
        return leaving

    def _synced(self, leaving: list[tuple[str, Message]], error: BaseException | None) -> None:
        self._syncing = False
        self.last_sync_s = self._clock() - self._sync_began_s
        if error is not None:
            self._failed = True
            self._on_failure(error)
            return
        self._disk.record(self._clock())
        self._journal.end_sync()
        self._release(leaving)
        self.flush()
        self._on_synced()

    def _without_redundant(self) -> list[tuple[str, Message]]:
        """Return the waiting messages without the redundant ones.

        While a disk hangs, every heartbeat adds an acknowledgement. An acknowledgement is redundant if a later one to
        the same member covers it. Messages of an earlier term would never be sent.
        """
        term = self._journal.getCurrentTerm()
        reported: dict[tuple[str, bool, int], int] = {}
        remaining: list[tuple[str, Message]] = []
        for node_id, message in reversed(self._waiting):
            if message.term < term:
                continue
            if isinstance(message, AppendReply):
                kind = (node_id, message.accepted, message.owes)
                if message.index <= reported.get(kind, -1):
                    continue
                reported[kind] = message.index
            remaining.append((node_id, message))
        return remaining[::-1]

    def _release(self, leaving: list[tuple[str, Message]]) -> None:
        for node_id, message in leaving:
            # A message of an earlier term is obsolete once a later term has been adopted.
            if message.term >= self._journal.getCurrentTerm():
                self._deliver(node_id, message)
