"""An oracle for the latest quorum contact that a node may claim.

Every message carries hidden metadata: when its sender last knew each node to be running. A node's quorum contact cannot
be more recent than that. Network delay is excused, because a receiver cannot measure it. Time in a paused process's
socket buffer is not.
"""

from collections.abc import Iterable, Mapping

from holdfast.cluster.raft.quorum import reached_by_majority


class Contact:
    """When each node was last running, as far as one process can know, in seconds of simulation time."""

    def __init__(self, node_id: str, pool: Iterable[str], started_s: float) -> None:
        self._node_id = node_id
        self._known = dict.fromkeys(pool, started_s)

    def sent(self, now_s: float) -> Mapping[str, float]:
        """Return the metadata for a message that is sent now."""
        self._known[self._node_id] = now_s
        return dict(self._known)

    def heard(self, told: Mapping[str, float], late_s: float) -> None:
        """Merge the metadata of a message that was in flight for `late_s`."""
        known = self._known
        for node_id, time_s in told.items():
            if time_s + late_s > known[node_id]:
                known[node_id] = time_s + late_s

    def quorum_s(self, now_s: float, voters: Iterable[str]) -> float:
        """Return the latest time at which this process can know that a majority of voters was running."""
        return reached_by_majority([now_s if voter == self._node_id else self._known[voter] for voter in voters])
