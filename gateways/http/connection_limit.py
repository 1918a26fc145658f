"""The limit on client connections. Peers and secondaries use the cluster port, so it never affects them."""

import resource
from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING

from holdfast.core.fairness.limit import Limit
from holdfast.gateways.common.limits import CONNECTIONS_MAX, RESERVED_FILES

if TYPE_CHECKING:
    from holdfast.gateways.http.connection import Connection


def connections_max(files_max: int) -> int:
    """Return how many client connections a process with this limit on open files holds."""
    if files_max == resource.RLIM_INFINITY:
        return CONNECTIONS_MAX
    return min(CONNECTIONS_MAX, files_max - min(RESERVED_FILES, files_max // 2))


class ConnectionLimit(Limit):
    """Counts the connections of all listeners in a process."""

    def __init__(self) -> None:
        self._open = 0
        files_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        super().__init__("connections", connections_max(files_max), lambda: self._open)
        self.idle: OrderedDict[Connection, None] = OrderedDict()
        """The connections without a request, the longest idle first. They add and remove themselves."""
        self.on_room: set[Callable[[], None]] = set()
        """Called once, when a connection closes or becomes idle."""

    @property
    def is_full(self) -> bool:
        """Whether a new connection must replace an idle one."""
        return self._open >= self.capacity

    def find_longest_idle(self) -> Connection | None:
        """Return the connection to replace, or None if all are in use."""
        return next((connection for connection in self.idle if not connection.has_pending_bytes()), None)

    def acquire(self) -> None:
        """Count a connection."""
        self._open += 1

    def release(self) -> None:
        """Undo `acquire`."""
        self._open -= 1
        self.announce_room()

    def announce_room(self) -> None:
        """Resume the listeners that found every connection in use."""
        while self.on_room:
            self.on_room.pop()()
