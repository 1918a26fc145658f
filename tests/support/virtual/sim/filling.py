"""Simulates equal disks that fill at the same time under continuous writes.

The product's disk space check must keep a reserve free, because a node with a full disk exits. When a write is
rejected, the client deletes data, and the cluster must then accept writes again without intervention.
"""

from functools import partial

from support.virtual.raft_world import Queue, World
from support.virtual.sim.checks import Violation
from support.virtual.sim.front import Front, unless_fatal

from holdfast.cluster.raft.consensus import Outcome
from holdfast.cluster.raft.fitness import Impairment
from holdfast.proto.errors import HoldfastError, NoSpace
from holdfast.storage.batch import Batch, Put, RequestRecord

DISK_BYTES = 220_000
RESERVE_BYTES = 140_000
"""The reserve has room for the snapshot that a lagging node receives (docs/operations/members.md)."""

LOOK_S = 0.05
"""The interval between a node's disk space checks."""

STORE_S = 0.02
VALUE_BYTES = 1800

WAITING_MAX, TIMEOUT_S = 40, 3.0
"""The client's open requests, and their timeout. As in the product, admitted writes are small beside the reserve."""


class Filling:
    """The disks of one simulation, and the client that fills them."""

    def __init__(self, world: World, fronts: dict[str, Front]) -> None:
        self._world = world
        self._fronts = fronts
        self._asked = 0
        self._waiting: set[int] = set()
        self._stored = 0
        self._deleted = 0
        self._rejected = False
        self._reached_reserve = False
        self._active = True
        world.trace.count("fault: disks fill together")
        world.after(LOOK_S, self._look)
        world.after(1.0, self._store)

    def finish(self, timeout_s: float) -> None:
        """Stop writing once a write has been rejected. Under faults, too few writes may have committed for that."""
        if not self._world.run(timeout_s, until=lambda: self._reached_reserve):
            raise Violation(f"the disks did not reach their reserve {timeout_s} s after all faults ended")
        self._active = False

    # The nodes

    def _free_bytes(self, node_id: str) -> int:
        journal_store, home = self._world.stores[node_id]
        return DISK_BYTES - journal_store.size_bytes - home.store.size_bytes - home.received_bytes

    def _look(self) -> None:
        """Check each node's disk space and, on a leader, the followers' reports."""
        world = self._world
        for process in list(world.processes.values()):
            free_bytes = self._free_bytes(process.node_id)
            if free_bytes < 0:
                raise Violation(f"the disk of {process.node_id} is full")
            world.stores[process.node_id][1].available_bytes = partial(self._free_bytes, process.node_id)
            room = self._fronts[process.node_id].room
            world.guard(process, partial(room.update, free_bytes - RESERVE_BYTES, RESERVE_BYTES), Queue.TIMERS)
            report = partial(process.machine.set_impaired, Impairment.DISK_LOW, is_impaired=room.low)
            world.guard(process, report, Queue.TIMERS)
            if process.machine.leadership is not None:
                room.low_members = process.machine.leadership.low_on_disk()
        world.after(LOOK_S, self._look)

    # The client

    def _store(self) -> None:
        """Write another secret, or delete all secrets if there is no space."""
        number = self._stored
        put = Put(b"bulk-%d" % number, bytes(VALUE_BYTES))
        if self._rejected or not self._active:
            if self._deleted == number:
                return
            keys = tuple(b"bulk-%d" % old for old in range(self._deleted, min(number, self._deleted + 50)))
            self._ask(Batch(deletes=keys, request=self._new_id()))
        elif len(self._waiting) < WAITING_MAX:
            self._stored += 1
            self._ask(Batch(puts=(put,), request=self._new_id()))
        self._world.after(STORE_S, self._store)

    def _new_id(self) -> RequestRecord:
        self._asked += 1
        return RequestRecord(b"bulk-request-%d" % self._asked, b"")

    def _ask(self, batch: Batch) -> None:
        leader = self._world.leader()
        if leader is None:
            return

        deleted_after = self._deleted + len(batch.deletes)  # several open requests may delete the same secrets
        end_wait = partial(self._waiting.discard, self._asked)
        self._waiting.add(self._asked)
        self._world.after(TIMEOUT_S, end_wait)

        def done(result: Outcome | HoldfastError) -> None:
            end_wait()
            if isinstance(result, HoldfastError):
                if isinstance(result, NoSpace) and not self._rejected:
                    self._world.trace.count("refused for want of room", leader.node_id)
                    self._rejected = self._reached_reserve = True
            elif batch.deletes:
                self._world.trace.count("deleted without room", leader.node_id)
                self._deleted = max(self._deleted, deleted_after)
                self._rejected = self._deleted < self._stored

        front = self._fronts[leader.node_id]
        self._world.guard(leader, lambda: unless_fatal(lambda: front.write(batch, 0, done), done), Queue.CLIENTS)
