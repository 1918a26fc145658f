"""A set of peers that the status reports for as long as they keep showing a problem."""

from collections.abc import Callable

REPORTED_S = 15.0
"""How long a peer is reported after it last showed the problem."""


class RecentPeers:
    """Node ids, each of which expires REPORTED_S after it was last added."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._added_s: dict[str, float] = {}

    @property
    def names(self) -> tuple[str, ...]:
        """The node ids, sorted."""
        oldest_s = self._clock() - REPORTED_S
        return tuple(sorted(node_id for node_id, at_s in self._added_s.items() if at_s > oldest_s))

    def add(self, node_id: str) -> bool:
        """Add a peer, or extend its time. Return whether it is new."""
        is_new = node_id not in self.names
        self._added_s[node_id] = self._clock()
        return is_new

    def discard(self, node_id: str) -> None:
        """Remove a peer, if it is present."""
        self._added_s.pop(node_id, None)
