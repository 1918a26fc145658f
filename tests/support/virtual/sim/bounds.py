"""Resource bounds for a simulated node: memory, open state copies and disk space.

They are asserted at every fault, to detect unbounded growth.
"""

from collections import deque
from typing import Any

from support.virtual.sim.checks import Violation

Process = World = Any  # of raft_world, which imports this module

OBJECTS_MAX = 1500
"""The maximum number of objects in the consensus machine, apart from its log and state."""

REQUESTS_MAX = 800
"""The maximum number of request records in a state. They expire within seconds here (`PACE`)."""

OPEN_MAX = 3
"""How many copies of the state a node may have open: one that it sends, one that it receives, one for a restore."""


class Bounds:
    """Checks the bounds of every process. most: the peak of each measure."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.most: dict[str, int] = {}
        self._looks = 0

    def look(self) -> None:
        """Check every node. Expensive measures are sampled on one node at a time."""
        processes = list(self._world.processes.values())
        for process in processes:
            self._look(process)
        self._looks += 1
        if processes and self._looks % 4 == 0:
            process = processes[self._looks // 4 % len(processes)]
            self._bound(process, "things remembered", remembered(process.machine), OBJECTS_MAX)

    def _look(self, process: Process) -> None:
        journal_store, home = self._world.stores[process.node_id]
        log = process.machine.log
        entries = log.last_index - log.base.index
        self._bound(process, "log entries on disk beyond those in memory", journal_store.count - entries, 50)
        self._bound(process, "request records", home.store.count, REQUESTS_MAX)
        self._bound(process, "open copies of the state", home.open_copies, OPEN_MAX)

    def _bound(self, process: Process, what: str, found: int, at_most: int) -> None:
        self.most[what] = max(found, self.most.get(what, 0))
        if found > at_most:
            raise Violation(f"{process.node_id} holds {found} {what}, and {at_most} are allowed")


def remembered(root: object) -> int:
    """Count the items in the containers of a consensus object and its components."""
    count = 0
    seen: set[int] = set()
    waiting: list[Any] = [root]
    while waiting:
        found = waiting.pop()
        if id(found) in seen:
            continue
        seen.add(id(found))
        if isinstance(found, dict):
            count += len(found)
            waiting.extend(found.values())
        elif isinstance(found, list | tuple | set | frozenset | deque):
            count += len(found)
            waiting.extend(found)
        elif type(found).__module__.startswith("holdfast.cluster.raft"):
            waiting.extend(vars(found).values() if hasattr(found, "__dict__") else ())
            waiting.extend(getattr(found, name, None) for name in getattr(type(found), "__slots__", ()))
    return count
