"""A write that a primary makes every few seconds for its secondaries: each reports the latest one that its own majority
has. So people see that writes arrive, and how long that takes, also when nobody writes anything."""

from __future__ import annotations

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
    """Those of a primary's leader. `step` is for a LeaderLoop."""

    def __init__(self, raft: RaftNode, standings: ReplicationStateTracker, runtime: Runtime) -> None:
        self._raft = raft
        self._standings = standings
        self._runtime = runtime
        self._end()

    def _end(self) -> None:
        self._leader = ""
        self._number = 0
        self._due_s = float("-inf")
        self._sent: dict[int, float] = {}
        self._back: dict[str, tuple[int, float | None]] = {}

    async def step(self) -> float:
        """Send one, if it is time."""
        standing, status, now_s = self._standings.current, self._raft.status(), self._runtime.monotonic()
        leads = status.leader_id == status.node_id and status.ready
        if standing is None or not leads or not (standing.feeds and standing.secondaries):
            self._end()
            return EVERY_S
        if now_s >= self._due_s:
            self._due_s = now_s + EVERY_S
            await self._send(standing)
        return max(0.0, self._due_s - self._runtime.monotonic())

    async def _send(self, standing: ReplicationState) -> None:
        self._leader = self._leader or self._runtime.random_bytes(8).hex()
        self._number += 1
        self._sent[self._number] = self._runtime.monotonic()
        if len(self._sent) > REMEMBERED_MAX:
            del self._sent[next(iter(self._sent))]
        canary = msgspec.msgpack.encode(Canary(standing.epoch.id, self._leader, self._number))
        await self._raft.propose(Batch(puts=(Put(CANARY_KEY, canary),)), timeout_s=COMMIT_S)

    def reported(self, secondary: str, canary: Canary | None) -> None:
        """A secondary says which one it has."""
        back, took_s = self._back.setdefault(secondary, (self._number, None))
        if (
            canary is not None
            and canary.leader == self._leader
            and canary.number > back
            and canary.number in self._sent
        ):
            took_s = self._runtime.monotonic() - self._sent[canary.number]
            self._back[secondary] = canary.number, took_s

    def age_s(self, secondary: str) -> float | None:
        """How old the latest one is that is known to be there; None where none is."""
        back, took_s = self._back.get(secondary, (0, None))
        return None if took_s is None or back not in self._sent else self._runtime.monotonic() - self._sent[back]

    def round_trip_s(self, secondary: str) -> float | None:
        """How long the latest one took there and back, or for how long one has been away that is not back yet, if that
        is longer. None while nothing is known."""
        back, took_s = self._back.get(secondary, (self._number, None))
        away = next((sent_s for number, sent_s in self._sent.items() if number > back), None)
        known = [] if took_s is None else [took_s]
        return max([*known, *([] if away is None else [self._runtime.monotonic() - away])], default=None)
