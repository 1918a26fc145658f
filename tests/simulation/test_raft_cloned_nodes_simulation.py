"""Clones of one node or of a whole cluster, such as a restored backup or a test environment, reach the originals.

The original cluster stays available and loses no acknowledged write.
"""

from collections.abc import Iterator

import pytest
import structlog
from support.virtual.raft_machine import put
from support.virtual.raft_simulation import SMALL
from support.virtual.raft_world import World
from support.virtual.sim import runs as sim_runs

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.consensus import Applied, Outcome, Role
from holdfast.proto.errors import HoldfastError

SEEDS = range(2)
SECONDS = 5.0
PAUSE_S = 2.0
"""The longest allowed interval without an acknowledged write."""


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    sim_runs.quiet()
    yield
    structlog.reset_defaults()


class Writer:
    """Increments a counter, one write at a time.

    acknowledged: the last acknowledged value.
    pauses_s: the intervals between acknowledgements.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._last_s = world.now_s
        self.acknowledged = 0
        self.pauses_s: list[float] = []
        self._next(1)

    def _next(self, number: int) -> None:
        def done(result: Outcome | HoldfastError) -> None:
            if isinstance(result, Applied):
                self.acknowledged = number
                self.pauses_s.append(self._world.now_s - self._last_s)
                self._last_s = self._world.now_s
            self._world.after(0.01, lambda: self._next(number + 1))

        leader = self._world.leader()
        try:
            if leader is None:
                raise HoldfastError("nobody leads")
            leader.machine.propose(admit(put(b"k", b"%d" % number)), done)
        except HoldfastError as error:
            done(error)


@pytest.mark.parametrize("copied", ["a", "abc"])
@pytest.mark.parametrize("seed", SEEDS)
def test_cluster_stays_available_with_cloned_nodes(seed: int, copied: str) -> None:
    world = World(seed, initial="abc", pool="abc", limits=SMALL)
    assert world.run(5.0, until=lambda: (found := world.leader()) is not None and found.machine.ready)
    writer = Writer(world)
    world.run(0.5)
    copies = [world.copy_machine(node_id) for node_id in copied]
    world.run(SECONDS)
    assert max(writer.pauses_s) < PAUSE_S
    assert all(world.processes[copy].machine.role is not Role.LEADER for copy in copies)
    for copy in copies:
        world.crash(copy)
    acknowledged = writer.acknowledged
    world.run(2.0)
    for process in world.processes.values():
        record = process.machine.machine.get(b"k")
        assert record is not None
        assert int(record.value) >= acknowledged
    world.check_logs()
