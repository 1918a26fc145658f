"""Decides from the durations of the log's syncs whether this node's disk is slow."""

from collections import deque

from holdfast.cluster.raft.timing import Timing

SYNCS = 5
"""The number of recent syncs whose median counts, so that two outliers change nothing."""

CLEARLY_FASTER = 4
"""Work moves only to a disk that is this many times faster."""


class DiskSpeed:
    """The recent syncs of one log."""

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self._recent_s = deque([0.0] * SYNCS, maxlen=SYNCS)
        self._median_s = 0.0
        self._slow_since_s = float("inf")
        self._began_s = float("inf")
        """When the running sync began; infinite if none is running."""
        self._duration_s = 0.0
        self.probe_due_s = float("inf")
        """When a slow disk is synced without a change, so that an idle node notices its recovery."""

    def begin(self, now_s: float) -> None:
        """Start timing a sync."""
        self._began_s = now_s

    def end(self, now_s: float) -> None:
        """Stop timing. The worker thread calls this, so that a busy event loop does not count as a slow disk."""
        self._duration_s = now_s - self._began_s
        self._began_s = float("inf")

    def record(self, now_s: float) -> None:
        """Count the sync that has ended."""
        self._recent_s.append(self._duration_s)
        self._median_s = sorted(self._recent_s)[SYNCS // 2]
        if self._median_s >= self._timing.slow_sync_s:
            self._slow_since_s = min(self._slow_since_s, now_s)
            self.probe_due_s = now_s + self._timing.disk_probe_s
        else:
            self._slow_since_s = self.probe_due_s = float("inf")

    def sync_s(self, now_s: float) -> float:
        """Return how long a sync takes: the recent median, or the age of one that has stalled."""
        running_s = now_s - self._began_s
        return max(self._median_s, running_s) if running_s > self._timing.disk_stall_s else self._median_s

    def slow_sync_ms(self, now_s: float) -> int:
        """Return how long a sync takes if the disk is slow, otherwise 0."""
        sync_s = self.sync_s(now_s)
        return round(sync_s * 1000) if sync_s >= self._timing.slow_sync_s else 0

    def stays_slow(self, now_s: float) -> bool:
        """Return whether the disk has been slow for `slow_leader_s`, including its latest sync."""
        timing = self._timing
        return now_s - self._slow_since_s >= timing.slow_leader_s and self._recent_s[-1] >= timing.slow_sync_s
