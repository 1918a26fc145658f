"""Polls the state of each node several times per second, and records unexpected process exits.

Every response is recorded, even if unchanged, so that a checker can reason about the interval between two entries.
"""

import threading
from dataclasses import dataclass

from holdfast.chaos.cluster import ChaosCluster
from holdfast.chaos.history import MONITOR, History
from holdfast.chaos.world import World
from holdfast.client import errors

INTERVAL_S = 0.25
"""The polling interval per node, in seconds."""

DOWN = "down"
"""The role of a node that does not respond."""


@dataclass(frozen=True)
class NodeState:
    """A node's last reported state. role: leader, follower, candidate, removed or down. sealed: None if down."""

    role: str
    sealed: bool | None = None
    term: int = 0
    leader: str = ""


class Monitor:
    """Polls each node in its own thread until stopped."""

    def __init__(self, cluster: ChaosCluster, world: World) -> None:
        self._cluster = cluster
        self._history: History = world.history
        self._stop = threading.Event()
        self._threads: dict[str, threading.Thread] = {}
        self._reaper = threading.Thread(target=self._reap, name="monitor-ends", daemon=True)
        self.states: dict[str, NodeState] = {}

    def start(self) -> None:
        """Start polling."""
        self._watch_new_nodes()
        self._reaper.start()

    def stop(self) -> None:
        """Stop polling. Safe to call before `start`."""
        self._stop.set()
        for thread in [self._reaper, *self._threads.values()]:
            if thread.is_alive():
                thread.join()

    def _watch_new_nodes(self) -> None:
        for node_id in self._cluster.nodes:
            if node_id not in self._threads:
                thread = threading.Thread(target=self._watch, args=(node_id,), name=f"monitor-{node_id}", daemon=True)
                self._threads[node_id] = thread
                thread.start()

    def _watch(self, node_id: str) -> None:
        while not self._stop.wait(INTERVAL_S):
            if node_id not in self._cluster.nodes:
                self.states.pop(node_id, None)
                return
            asked_ns = int(self._history.elapsed_s() * 1e9)
            state = self._query(node_id)
            value = {"role": state.role, "sealed": state.sealed, "term": state.term, "leader": state.leader}
            self.states[node_id] = state
            self._history.note(MONITOR, "state", node=node_id, value=value, details={"asked_ns": asked_ns})

    def _query(self, node_id: str) -> NodeState:
        if not self._cluster.nodes[node_id].running:
            return NodeState(DOWN)
        try:
            client = self._cluster.probe(node_id)
            status = client.sys.seal_status()
            leader = client.sys.leader()
        except errors.HoldfastError:
            return NodeState(DOWN)
        return NodeState(status.role, status.sealed, leader.term, leader.leader_id)

    def _reap(self) -> None:
        while not self._stop.wait(INTERVAL_S):
            self.record_exits()
            self._watch_new_nodes()

    def record_exits(self) -> None:
        """Record unexpected process exits."""
        for node_id, code in self._cluster.unexpected_exits():
            self._history.note(MONITOR, "exit", node=node_id, value=code)
