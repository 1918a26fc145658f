"""The canary: a write that a primary makes every few seconds, and that each secondary reports once it has committed it.
It measures replication latency even when the cluster is idle.

It travels in the feed like any write, so it also reveals a secondary that responds but makes no progress.
"""

import msgspec

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.records import CANARY_KEY, Canary, ReplicationState
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.runtime import Runtime
from holdfast.storage.batch import Batch, Put

EVERY_S = 5.0
COMMIT_S = 10.0
REMEMBERED_MAX = 1000


class Canaries:
    """Writes canaries (periodic writes that measure replication latency) on a primary's leader, and tracks them.

    A LeaderLoop calls `step`.
    """

    def __init__(self, raft: RaftNode, state_tracker: ReplicationStateTracker, runtime: Runtime) -> None:
        self._raft = raft
        self._state_tracker = state_tracker
        self._runtime = runtime
        self._end()

    def _end(self) -> None:
        self._leader = ""
        self._number = 0
        self._due_s = float("-inf")
        self._sent: dict[int, float] = {}
        self._back: dict[str, tuple[int, float | None]] = {}

    async def step(self) -> float:
        """Write a canary (a replication latency probe) if one is due. Return the time until the next step."""
        replication_state, status, now_s = self._state_tracker.current, self._raft.status(), self._runtime.monotonic()
        leads = status.leader_id == status.node_id and status.ready
        if replication_state is None or not leads or not (replication_state.feeds and replication_state.secondaries):
            self._end()
            return EVERY_S
        if now_s >= self._due_s:
            self._due_s = now_s + EVERY_S
            await self._send(replication_state)
        return max(0.0, self._due_s - self._runtime.monotonic())

    async def _send(self, replication_state: ReplicationState) -> None:
        self._leader = self._leader or self._runtime.random_bytes(8).hex()
        self._number += 1
        self._sent[self._number] = self._runtime.monotonic()
        if len(self._sent) > REMEMBERED_MAX:
            del self._sent[next(iter(self._sent))]
        canary = msgspec.msgpack.encode(Canary(replication_state.epoch.id, self._leader, self._number))
        await self._raft.propose(Batch(puts=(Put(CANARY_KEY, canary),)), timeout_s=COMMIT_S)

    def reported(self, secondary: str, canary: Canary | None) -> None:
        """Record the latest canary (a replication latency probe) that a secondary reports as committed."""
        acknowledged, took_s = self._back.setdefault(secondary, (self._number, None))
        if (
            canary is not None
            and canary.leader == self._leader
            and canary.number > acknowledged
            and canary.number in self._sent
        ):
            took_s = self._runtime.monotonic() - self._sent[canary.number]
            self._back[secondary] = canary.number, took_s

    def age_s(self, secondary: str) -> float | None:
        """Return the age of the latest canary (a replication latency probe) that a secondary acknowledged, or None."""
        acknowledged, took_s = self._back.get(secondary, (0, None))
        return (
            None
            if took_s is None or acknowledged not in self._sent
            else self._runtime.monotonic() - self._sent[acknowledged]
        )

    def round_trip_s(self, secondary: str) -> float | None:
        """Return the latest round-trip time of a canary (a replication latency probe) to a secondary.

        Return the age of the oldest unacknowledged canary if that is greater, and None if neither is known.
        """
        acknowledged, took_s = self._back.get(secondary, (self._number, None))
        pending_since_s = next((sent_s for number, sent_s in self._sent.items() if number > acknowledged), None)
        known = [] if took_s is None else [took_s]
        return max(
            [*known, *([] if pending_since_s is None else [self._runtime.monotonic() - pending_since_s])], default=None
        )
