"""A simulated disk: one worker whose syncs can be slow, hang, or fail permanently."""

from collections.abc import Callable
from typing import Any

from holdfast.cluster.raft.outbox import Job, OnJobDone
from holdfast.proto.errors import HoldfastError, NoSpace, StorageFailed

Process = World = Any  # of raft_world, which imports this module

QUEUE_S_MAX = 5.0
"""A job that waits longer runs at normal speed, so that a slow disk eventually recovers."""


class Worker:
    """Runs disk jobs one at a time, in order.

    A sync takes effect at some moment during its job. It does not cover later writes, and a crash may come after it
    took effect but before its completion was reported.
    """

    def __init__(self, world: World, node_id: str) -> None:
        self._world = world
        self._node_id = node_id
        self._free_s = 0.0
        self._held: list[Callable[[], None]] = []
        self.process: Process | None = None
        self.told = False
        """Whether a failed sync was reported to the machine."""

    def run(self, job: Job, on_done: OnJobDone) -> None:
        """See RunJob."""
        world, process = self._world, self.process
        assert process is not None, "a machine runs no job while it is made"
        begins_s = max(world.now_s, self._free_s)
        delay_s = world.disk_delay_s
        if begins_s - world.now_s < QUEUE_S_MAX:
            delay_s = world.slow_disks.get(self._node_id, delay_s)
        takes_s = delay_s * (0.2 + 1.6 * world.random.random())
        self._free_s = begins_s + takes_s
        error: list[HoldfastError] = []

        def work() -> None:
            if process.alive:
                try:
                    job()
                except StorageFailed as failure:
                    world.trace.count("sync failed", self._node_id)
                    error.append(failure)
                except NoSpace as refusal:
                    world.trace.count("no room for a snapshot", self._node_id)
                    error.append(refusal)

        def tell() -> None:
            # A paused process first receives the results of the jobs that preceded the failure.
            self.told |= any(isinstance(failure, StorageFailed) for failure in error)
            on_done(error[0] if error else None)

        def done() -> None:
            world.guard(process, tell)

        world.after(begins_s - world.now_s + takes_s * world.random.random(), lambda: self._unless_stuck(work))
        world.after(self._free_s - world.now_s, lambda: self._unless_stuck(done))

    def _unless_stuck(self, step: Callable[[], None]) -> None:
        if self._held or self._node_id in self._world.stuck_disks:
            self._held.append(step)
        else:
            step()

    def go_on(self) -> None:
        """Resume a stalled disk, and run the queued jobs in order."""
        held, self._held = self._held, []
        for step in held:
            step()
